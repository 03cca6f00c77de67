"""Ack ids: clients get one with each record, and send it back to acknowledge that record."""

import re
from typing import NamedTuple

from ottla.kraft.metadata.errors import InvalidRequestError

_READING = re.compile(r"[0-9]{1,10}-[0-9a-f]{1,12}-[0-9]{1,10}")


class AckId(NamedTuple):
    """The record that an ack id refers to."""

    reading: str
    """The name of the `InFlightRecords` that have delivered it."""
    offset: int

    @property
    def node_id(self) -> int:
        """Return the id of the node that has delivered the record."""
        return int(self.reading.partition("-")[0])


def format_ack_id(reading: str, offset: int, attempt: int) -> str:
    """Return the id of one delivery of a record."""
    return f"{reading}.{offset}.{attempt}"


def reading_of(text: str) -> str:
    """Return `AckId.reading` without validating the id."""
    return text.partition(".")[0]


def parse_ack_id(text: str) -> AckId:
    """Parse an ack id. Raises InvalidRequestError."""
    reading, _, rest = text.partition(".")
    offset, _, attempt = rest.partition(".")
    if _READING.fullmatch(reading) and offset.isdecimal() and attempt.isdecimal() and len(rest) < 32:
        return AckId(reading, int(offset))
    raise InvalidRequestError(
        f"{text[:40]!r} is not an ack_id: send back those that came with the records, as they are"
    )
