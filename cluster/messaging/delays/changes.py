"""Decides what Schedule and CancelScheduled may still change. Pure.

One rule makes their answers exact: a batch is removed only if no coordinator may have sent it. The caller holds the
locks of the batches (`entry_locks.py`), and writes the records of a `Change` in one step.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.messaging.delays.cron_runs import next_due_ms
from ottla.cluster.messaging.delays.receipts import batch_receipt_key
from ottla.cluster.messaging.delays.records import DelayKey, DelayRecord, DelayValue, Outcome, Receipt
from ottla.cluster.messaging.delays.regrouping import Part
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine, PendingDelivery
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS


class StoredBatch(NamedTuple):
    """A batch with its value from the log. The value has its place, so it keeps that if it is written again."""

    delivery: PendingDelivery
    offset: int
    value: DelayValue

    @property
    def name(self) -> DelayKey:
        """Its key in the log."""
        return DelayKey.parse(self.delivery.name)


class Change(NamedTuple):
    """The records to write, and the answer once they are committed."""

    records: list[DelayRecord]
    receipt: Receipt


def schedule(machine: DelayStateMachine, latest: StoredBatch | None, new: Part, now_ms: int) -> Change:
    """Store a version of a name in place of the `latest` one."""
    name, value = new
    assert value.named is not None
    stored = DelayRecord(str(name), value)
    receipt = Receipt(fingerprint=value.named.fingerprint, number=value.named.number, due_ms=value.due_ms)
    if latest is None or (old := latest.value.named) is None or old.is_last_run:
        return Change([stored], receipt)
    is_same = (old.fingerprint, old.owner.principal) == (value.named.fingerprint, value.named.owner.principal)
    # A wrong clock may have put the next run far ahead, which sending the schedule again must repair.
    latest_now_ms = now_ms + SKEW_MAX_MS
    if old.repeats and is_same and latest.value.due_ms <= next_due_ms(old, latest_now_ms, latest_now_ms):
        receipt = replace(receipt, outcome=Outcome.UNCHANGED, number=old.number, due_ms=latest.value.due_ms)
        if not latest.delivery.held_because:
            return Change([], receipt)
        # Its owner may have lost the right only at the former host.
        renewed = replace(latest.value, named=replace(old, owner=value.named.owner))
        return Change([DelayRecord(latest.delivery.name, renewed)], receipt)
    receipt = replace(receipt, has_ended_schedule=old.repeats)
    if machine.may_be_sent(latest.delivery) or (old.repeats and latest.value.due_ms <= now_ms):
        return Change([*_end_runs(latest), stored], replace(receipt, outcome=Outcome.TOO_LATE))
    return Change([DelayRecord(latest.delivery.name, None), stored], replace(receipt, outcome=Outcome.CANCELLED))


def cancel_batches(
    machine: DelayStateMachine, deliveries: Sequence[PendingDelivery], read: Sequence[StoredBatch], before: Receipt
) -> Change:
    """Remove whole batches, and add them to the counts of `before`. The outcome is that of the last one.

    `read` has at least the named ones that may be sent.
    """
    records = [record for batch in read if machine.may_be_sent(batch.delivery) for record in _end_runs(batch)]
    cancelled, too_late, outcome = before.cancelled, before.too_late, before.outcome
    for delivery in deliveries:
        if machine.may_be_sent(delivery):
            too_late, outcome = too_late + delivery.records, Outcome.TOO_LATE
        else:
            cancelled, outcome = cancelled + delivery.records, Outcome.CANCELLED
            records += [DelayRecord(delivery.name, None), *prevent_repeats(delivery)]
    has_ended = any(delivery.repeats for delivery in deliveries)
    receipt = replace(before, outcome=outcome, cancelled=cancelled, too_late=too_late, has_ended_schedule=has_ended)
    return Change(records, receipt)


def cancel_record(machine: DelayStateMachine, batch: StoredBatch, index: int) -> Change:
    """Remove one record of a batch without a name."""
    delivery, _, value = batch
    if index in value.cancelled or index not in value.indexes:
        return Change([], Receipt())
    if machine.may_be_sent(delivery):
        return Change([], Receipt(outcome=Outcome.TOO_LATE, too_late=1))
    rest = replace(value, cancelled=(*value.cancelled, index)) if value.records > 1 else None
    records = [DelayRecord(delivery.name, rest), *prevent_repeats(delivery)]
    return Change(records, Receipt(outcome=Outcome.CANCELLED, cancelled=1))


def prevent_repeats(delivery: PendingDelivery) -> list[DelayRecord]:
    """Return the receipt that keeps a repeated Publish from storing a batch again. Schedule has written its own."""
    receipt = Receipt(fingerprint=delivery.fingerprint)
    return [] if delivery.label else [DelayRecord(batch_receipt_key(delivery.lock_key), receipt)]


def _end_runs(batch: StoredBatch) -> list[DelayRecord]:
    named = batch.value.named
    if named is None or not named.repeats:
        return []
    return [DelayRecord(batch.delivery.name, replace(batch.value, named=replace(named, is_last_run=True)))]
