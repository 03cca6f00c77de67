"""Compares a new record with its topic's `max.message.bytes`."""

from ottla.client.batches import RECORD_OVERHEAD
from ottla.client.errors import RecordTooLargeError
from ottla.common.commands import command_line
from ottla.records.batch import HEADER_BYTES

LIMIT_RAISED_TO = 15 << 20
"""The maximum value of a topic's max.message.bytes."""


def may_exceed(limit: int, size: int) -> bool:
    """Return whether a record's batch can be too large. Compression enlarges random data a little. limit 0: none."""
    return 0 < limit < size + size // 100 + HEADER_BYTES + 2 * RECORD_OVERHEAD


def too_large(topic: str, limit: int, size: int) -> RecordTooLargeError:
    """Return the error for a record above the limit."""
    # In whole KiB: a batch adds lengths, a header and a time.
    command = command_line("ottla topics alter {} --config {}", topic, f"max.message.bytes={(size // 1024 + 2) * 1024}")
    remedy = (
        "set claim.check.url to use an object store" if size > LIMIT_RAISED_TO else f"raise the limit with `{command}`"
    )
    return RecordTooLargeError(
        f"a record of {size} bytes is larger than {limit}, the limit of topic {topic}: make it smaller or compress "
        f"it, or {remedy}"
    )
