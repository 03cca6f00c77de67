"""The runs of a cron schedule. One is stored at a time, and the tombstone of each is written with its successor."""

from datetime import UTC, datetime

from msgspec.structs import replace

from ottla.cluster.messaging.delays.records import DelayKey, DelayValue, NamedVersion
from ottla.cluster.messaging.delays.regrouping import Part, with_records
from ottla.common.cron import Cron, next_run
from ottla.records.stream import decode_batches
from ottla.retries.core.expiry import expiry_at
from ottla.storage.producers.request_ids import id_of

MISSED_AFTER_MS = 5000
"""A run gives way to a later one that has been due for this long. Moving it takes time, too."""


def next_due_ms(named: NamedVersion, last_ms: int, now_ms: int) -> int:
    """Return when the run after `last_ms` is due. Of several that were missed, only the last is. Raises CronError."""
    last, now = (datetime.fromtimestamp(time_ms / 1000, UTC) for time_ms in (last_ms, now_ms))
    return round(next_run(Cron.of(named.cron, named.time_zone), last, now).timestamp() * 1000)


def missed_until_ms(value: DelayValue, now_ms: int) -> int | None:
    """Return the time of the last missed run, if later ones than this are missed. Raises CronError."""
    if value.named is None or not value.named.repeats:
        return None
    if next_due_ms(value.named, value.due_ms, value.due_ms) >= now_ms - MISSED_AFTER_MS:
        return None
    return next_due_ms(value.named, value.due_ms, now_ms)


def moved_to(due_ms: int, name: DelayKey, value: DelayValue) -> list[Part]:
    """Return the run with another time, which is also its timestamp and the start of its time to live."""
    assert value.named is not None
    (record,) = decode_batches(value.batch)
    # The node has added the expiry as the last header.
    headers = (*record.headers[:-1], expiry_at(due_ms + value.named.ttl_ms)) if value.named.ttl_ms else record.headers
    run = record._replace(timestamp_ms=due_ms, headers=headers)
    return [(name, with_records(name, replace(value, due_ms=due_ms), {0: run}, name.request))]


def successor(now_ms: int, name: DelayKey, value: DelayValue) -> list[Part]:
    """Return the run that follows a delivered one; none if that was the last. Raises CronError."""
    if value.named is None or not value.named.repeats:
        return []
    next_name = DelayKey(name.target, id_of(f"run after {name.request}"))
    return moved_to(next_due_ms(value.named, value.due_ms, now_ms), next_name, value)
