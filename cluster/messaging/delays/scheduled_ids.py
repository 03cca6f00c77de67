"""The ids of scheduled records. Each leads to its coordinator, so that a cancellation asks only that one. Pure."""

import re
from typing import NamedTuple

from ottla.kraft.metadata.errors import InvalidRequestError

_VERSION = re.compile(r"([0-9a-f]{16})/(.+)", re.DOTALL)
_RECORD = re.compile(r"([0-9]{1,5})-([0-9]{1,9})-([0-9a-f]{16})-([0-9]{1,7})")


class VersionId(NamedTuple):
    """A version of a name."""

    number: int
    name: str

    def __str__(self) -> str:
        return f"{self.number:016x}/{self.name}"


class RecordId(NamedTuple):
    """A record that was published with a delay, by the batch in which it was first stored."""

    shard: int
    partition: int
    request: int
    record: int
    """Its index in the batch."""

    def __str__(self) -> str:
        return f"{self.shard}-{self.partition}-{self.request:016x}-{self.record}"


def parse_id(text: str) -> VersionId | RecordId:
    """Parse the text of either. Raises InvalidRequestError."""
    if match := _VERSION.fullmatch(text):
        return VersionId(int(match[1], 16), match[2])
    if match := _RECORD.fullmatch(text):
        return RecordId(int(match[1]), int(match[2]), int(match[3], 16), int(match[4]))
    raise InvalidRequestError(f"{text[:300]!r} is no id of a scheduled record: copy one from the list, or use a name")
