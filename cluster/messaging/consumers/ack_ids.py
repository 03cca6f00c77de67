"""Ack ids: clients get one with each record, and send it back to acknowledge that record.

An id is READING.OFFSET.ATTEMPT. For Consume, the reading is NODE-CONSUMER-CLAIM. For Pull, it is NODE-TAG-RANDOM, and
`leases.py` explains the tag.
"""

import re
from collections.abc import Iterable
from itertools import filterfalse
from typing import NamedTuple

from ottla.kraft.metadata.errors import InvalidRequestError

_ACK_ID = re.compile(r"([0-9]{1,10}-[0-9a-f]{1,12}-[0-9]{1,10})\.([0-9]{1,20})\.([0-9]{1,10})")


class AckId(NamedTuple):
    """The record that an ack id refers to."""

    reading: str
    """The name of the `InFlightRecords` that have delivered it."""
    offset: int
    attempt: int


def format_ack_id(reading: str, offset: int, attempt: int) -> str:
    """Return the id of one delivery of a record."""
    return f"{reading}.{offset}.{attempt}"


def reading_of(text: str) -> str:
    """Return `AckId.reading` without validating the id."""
    return text.partition(".")[0]


def by_reading(texts: Iterable[str]) -> dict[str, list[str]]:
    """Group ids by `reading_of`, in their order. A request has many ids, but few readings."""
    groups: dict[str, list[str]] = {}
    for text in texts:
        groups.setdefault(text.partition(".")[0], []).append(text)
    return groups


def tag_of(text: str) -> str:
    """Return the tag in an id from Pull, or in its reading, without validating the id."""
    return text.partition("-")[2].partition("-")[0]


def parse_ack_id(text: str) -> AckId:
    """Parse an ack id. Raises InvalidRequestError."""
    if (match := _ACK_ID.fullmatch(text)) is None:
        raise _invalid(text)
    return AckId(match[1], int(match[2]), int(match[3]))


def check_ack_ids(texts: Iterable[str]) -> None:
    """Raise InvalidRequestError for the first text that is no ack id."""
    for text in filterfalse(_ACK_ID.fullmatch, texts):
        raise _invalid(text)


def _invalid(text: str) -> InvalidRequestError:
    return InvalidRequestError(
        f"{text[:40]!r} is not an ack_id: send back those that came with the records, as they are"
    )
