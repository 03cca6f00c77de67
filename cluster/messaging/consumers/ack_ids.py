"""Ack ids: clients get one with each record, and send it back to acknowledge that record.

An id is READING.OFFSET.ATTEMPT. For Consume, the reading is NODE-CONSUMER-CLAIM. For Pull, it is NODE-TAG-RANDOM, and
`leases.py` explains the tag.
"""

import re
from typing import NamedTuple

from ottla.kraft.metadata.errors import InvalidRequestError

_READING = re.compile(r"[0-9]{1,10}-[0-9a-f]{1,12}-[0-9]{1,10}")


class AckId(NamedTuple):
    """The record that an ack id refers to."""

    reading: str
    """The name of the `InFlightRecords` that have delivered it."""
    offset: int
    attempt: int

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


def tag_of(text: str) -> str:
    """Return the tag in an id from Pull, or in its reading, without validating the id."""
    return text.partition("-")[2].partition("-")[0]


def parse_ack_id(text: str) -> AckId:
    """Parse an ack id. Raises InvalidRequestError."""
    reading, _, rest = text.partition(".")
    offset, _, attempt = rest.partition(".")
    if _READING.fullmatch(reading) and offset.isdecimal() and attempt.isdecimal() and len(rest) < 32:
        return AckId(reading, int(offset), int(attempt))
    raise InvalidRequestError(
        f"{text[:40]!r} is not an ack_id: send back those that came with the records, as they are"
    )
