"""What the function of `State.update` returns to send records together with the key's new value."""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple, Self

from ottla.client.delayed.due import DeliveryTime
from ottla.client.records import BYTES, copied_parts, no_bytes
from ottla.common.durations import Duration
from ottla.records.record import Header


class Outgoing(NamedTuple):
    """A record with the arguments of `Change.send`."""

    topic: str
    key: bytes | None
    value: bytes | None
    partition: int | None
    headers: Sequence[Header] = ()
    due: DeliveryTime | None = None


class Change:
    """A key's new value, and the records that `State.update` stores together with it, or not at all.

    Args:
        value: The key's new value. None deletes the key. It is written even if it equals the old one.
    """

    def __init__(self, value: bytes | None) -> None:
        _check_bytes("new value", value)
        self.value = None if value is None else bytes(value)
        self.records: list[Outgoing] = []

    def send(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
    ) -> Self:
        """Add a record, and return this change. It can have up to 999.

        Args:
            topic: The name of the topic.
            value: The value as bytes; None is a tombstone.
            key: Records with the same key go to the same partition.
            partition: The partition, instead of the one that the key selects.
            headers: Pairs of a name and a value, which is bytes or None.
            deliver_at: A time with a time zone, before which no consumer gets the record.
            delay: The same as a duration: seconds, a timedelta, or text such as "5m".
        """
        _check_bytes("key", key)
        _check_bytes("value", value)
        key, value, headers = copied_parts(key, value, headers, keep_ottla_headers=False)
        self.records.append(Outgoing(topic, key, value, partition, headers, DeliveryTime.of(deliver_at, delay)))
        return self


def _check_bytes(what: str, data: object) -> None:
    if not (data is None or isinstance(data, BYTES)):
        raise no_bytes(what, data)
