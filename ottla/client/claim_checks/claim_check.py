"""The format of claim checks, and which of them a reader accepts. Pure."""

import re
from collections.abc import Sequence
from typing import Protocol

import msgspec

from ottla.common import formats
from ottla.records.record import Header
from ottla.retries.core.message_id import original_topic

HEADER = "ottla-claim-check"
VERSION = (HEADER, b"1")
_PREFIX = b'{"claim_check":'
_BYTES_MAX = 512
_KEY = r"(?!\.\.?/)([a-zA-Z0-9._-]{1,249})/[0-9a-f]{32}"


class ValueAndHeaders(Protocol):
    """A record or a handler's message."""

    @property
    def value(self) -> bytes | None: ...

    @property
    def headers(self) -> Sequence[Header]: ...


class ClaimCheck(msgspec.Struct, frozen=True, rename={"key": "claim_check"}):
    """Replaces a record's value, as JSON. key: the topic, a slash and a random name."""

    key: str
    size: int
    sha256: str


def has_claim_check(record: ValueAndHeaders) -> bool:
    """Return whether a record's value is a claim check.

    The header alone does not decide, because programs keep headers when they replace a value. The value alone does not
    either, because producers pass on what their users give them.
    """
    return (record.value or b"").startswith(_PREFIX) and any(name == HEADER for name, _ in record.headers)


def accepted_claim_check(topic: str, record: ValueAndHeaders, max_bytes: int) -> ClaimCheck:
    """Return the claim check of a record that was read from a topic. Raises ValueError and UnknownFormatError."""
    formats.CLAIM_CHECK.check(int(dict(record.headers)[HEADER] or 0), "it")
    check = msgspec.json.decode((record.value or b"")[:_BYTES_MAX], type=ClaimCheck)
    # A handler's message knows the main topic of a retry topic with any suffix.
    origin = original_topic(topic, record.headers, getattr(record, "main_topic", ""))
    key = re.fullmatch(_KEY, check.key)
    if key is None or key[1] not in (topic, origin):
        raise ValueError(f"{check.key!r} is not a value of {origin}; forward values, not their claim checks")
    if not 0 < check.size <= max_bytes:
        raise ValueError(f"its value has {check.size} bytes, and claim.check.max.bytes is {max_bytes}")
    return check
