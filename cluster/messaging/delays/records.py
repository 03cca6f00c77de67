"""Records of `__delayed_records`: batches until they are appended to their topics, and receipts of requests. Pure."""

from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import NamedTuple, Self
from uuid import UUID
from zlib import crc32

import msgspec

from ottla.cluster.security.caller import Caller
from ottla.common import formats
from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import HEADER_BYTES, compression_and_count

RECEIPT_PREFIX = "/"
"""It begins the key of a receipt, and no topic's name."""
ANY_KEY = -1
PLACE_BITS = 20
"""A batch has fewer records than this many bits can count."""
VERSION_1_FIELDS = 5


class DelayTarget(NamedTuple):
    """The partition to which records will be appended. One coordinator stores all records for it."""

    topic: str
    partition: int

    def __str__(self) -> str:
        """Return the key that identifies the coordinator of its delays."""
        return f"{self.topic}/{self.partition}"


class DelayKey(NamedTuple):
    """Identifies a stored batch."""

    target: DelayTarget
    request: int
    """The producer id in the batch (storage/producers/request_ids)."""

    def __str__(self) -> str:
        """Return the key in the log."""
        return f"{self.target}/{self.request:016x}"

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse the result of `str`."""
        topic, partition, request = text.rsplit("/", 2)
        return cls(DelayTarget(topic, int(partition)), int(request, 16))

    @staticmethod
    def partition_in(text: str) -> int:
        """Parse only the partition, which is three times as fast."""
        return int(text.rsplit("/", 2)[1])


class NamedVersion(msgspec.Struct, frozen=True, array_like=True):
    """What `Schedule` stores together with its record."""

    name: str
    number: int
    """Distinguishes it from the name's other versions."""
    owner: Caller
    fingerprint: bytes
    """Of everything that its request has asked for."""
    cron: str = ""
    time_zone: str = ""
    ttl_ms: int = 0
    is_last_run: bool = False
    """The schedule was cancelled or replaced when this run was already due."""

    @property
    def repeats(self) -> bool:
        """Whether another run follows this one."""
        return bool(self.cron) and not self.is_last_run


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """Where the records of a rewritten batch were first stored."""

    name: str
    indexes: tuple[int, ...]


class DelayValue(msgspec.Struct, frozen=True, array_like=True):
    """A delayed batch as it is stored in the log. Version 1 ends with `version`."""

    due_ms: int
    topic_id: UUID
    partitions: int
    """The topic's number of partitions when keys were assigned to them, or 0 if the client chose this one."""
    batch: bytes
    version: int = 1
    key_bits: int = ANY_KEY
    """See `key_bits_of`."""
    place: int | None = None
    """Orders the batches that are due together: the offset at which it was first stored, and in PLACE_BITS more, the
    index of its first record there. None: its own offset.
    """
    cancelled: tuple[int, ...] = ()
    """The `indexes` of records that must not be delivered. They stay, so that a repeat equals the batch."""
    named: NamedVersion | None = None
    origin: Origin | None = None
    fingerprint: bytes = b""
    """Of the records as they were published, if it is known. It tells a repeat from another request with its id."""

    @property
    def indexes(self) -> Sequence[int]:
        """Of its records in the batch that was first stored, including the cancelled ones."""
        return range(self.records + len(self.cancelled)) if self.origin is None else self.origin.indexes

    @property
    def repeats(self) -> bool:
        """Whether it is a run of a schedule, and another one follows."""
        return self.named is not None and self.named.repeats

    @property
    def records(self) -> int:
        """The number of records that wait; 0 if the batch is malformed, which its delivery reports."""
        return compression_and_count(self.batch)[1] - len(self.cancelled) if len(self.batch) >= HEADER_BYTES else 0


class _DelayHeader(msgspec.Struct, frozen=True, array_like=True):
    """`due_ms` and `version` keep their places in all versions."""

    due_ms: int
    topic_id: msgspec.Raw
    partitions: msgspec.Raw
    batch: msgspec.Raw
    version: int = 1


class Outcome(IntEnum):
    """What has become of a record that waited (numbers of ottla.v1.ScheduledOutcome)."""

    NOTHING_WAITS = 1
    CANCELLED = 2
    TOO_LATE = 3
    UNCHANGED = 4


class Receipt(msgspec.Struct, frozen=True, array_like=True):
    """The answer to a request, stored together with its effect, so that a repeat has none."""

    version: int = 1
    fingerprint: bytes = b""
    outcome: Outcome = Outcome.NOTHING_WAITS
    cancelled: int = 0
    too_late: int = 0
    number: int = 0
    """Of the version that the request has stored or confirmed."""
    due_ms: int = 0
    continues_below: int | None = None
    """While a whole topic is being cancelled: the place of the first batch that is too new for it."""
    has_ended_schedule: bool = False
    """Whether the request has cancelled or replaced a cron schedule."""


class DelayRecord(NamedTuple):
    """One record of the log."""

    name: str
    value: DelayValue | Receipt | None
    """None once a batch was appended to its topic or never will be, and when a receipt has expired."""
    stands_alone: bool = True

    def encoded(self) -> tuple[bytes, bytes | None]:
        """Return the key and value for the log."""
        value: object = self.value
        if isinstance(value, DelayValue) and value.version == 1:
            value = msgspec.structs.astuple(value)[:VERSION_1_FIELDS]
        return self.name.encode(), None if value is None else msgspec.msgpack.encode(value)


class UnreadableDelayError(OttlaError):
    """A record of `__delayed_records` is damaged."""

    code = ErrorCode.CORRUPT_MESSAGE


def label_of(topic_id: UUID, name: str) -> str:
    """Return the key that all versions of a name share. It chooses their coordinator, and is no batch's key."""
    return f"{topic_id.hex} {name}"


def key_bits_of(keys: Iterable[bytes | None]) -> int:
    """Return a Bloom filter of 62 bits, so that a search for a key reads only few of the other batches."""
    bits = 0
    for key in keys:
        if key is not None:
            first, second = divmod(crc32(key) % (62 * 62), 62)
            bits |= 1 << first | 1 << second
    return bits


def decode(value: bytes) -> DelayValue:
    """Decode a batch's value. Raises UnreadableDelayError, UnknownFormatError."""
    formats.DELAYED_RECORD.check(_decode(_header_decoder, value).version, "a record of __delayed_records")
    return _decode(_value_decoder, value)


def decode_receipt(value: bytes) -> Receipt:
    """Decode a receipt. Raises UnreadableDelayError, UnknownFormatError."""
    receipt = _decode(_receipt_decoder, value)
    formats.DELAY_RECEIPT.check(receipt.version, "a record of __delayed_records")
    return receipt


def _decode[T](decoder: msgspec.msgpack.Decoder[T], value: bytes) -> T:
    try:
        return decoder.decode(value)
    except msgspec.MsgspecError as error:
        raise UnreadableDelayError(f"a record of __delayed_records is malformed: {error}") from error


_header_decoder = msgspec.msgpack.Decoder(_DelayHeader)
_value_decoder = msgspec.msgpack.Decoder(DelayValue)
_receipt_decoder = msgspec.msgpack.Decoder(Receipt)
