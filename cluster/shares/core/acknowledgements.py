"""Checks the acknowledgements of a request before any of them is applied."""

from collections.abc import Sequence
from enum import IntEnum
from itertools import groupby
from typing import NamedTuple, Protocol

from ottla.cluster.shares.core.errors import InvalidShareRequestError

ITEMS_MAX = 20_000
"""The most batches and types for one partition in a request: two for each lock that a share-partition can have."""


class AcknowledgeType(IntEnum):
    """What a member says about a record, with Kafka's numbers."""

    GAP = 0
    """The offset has no record, because compaction has removed it."""
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4
    """The member needs more time (KIP-1222)."""


class AcknowledgementBatch(Protocol):
    """Acknowledgements as ShareFetch and ShareAcknowledge have them."""

    first_offset: int
    last_offset: int
    acknowledge_types: tuple[int, ...]
    """One type for all offsets, or one for each."""


class Acknowledgement(NamedTuple):
    """One type for consecutive offsets."""

    first_offset: int
    end_offset: int
    type: AcknowledgeType


def checked_acknowledgements(batches: Sequence[AcknowledgementBatch], *, may_renew: bool) -> list[Acknowledgement]:
    """Return the acknowledgements for one partition, in ascending order. Raises InvalidShareRequestError."""
    if len(batches) > ITEMS_MAX or len(batches) + sum(len(batch.acknowledge_types) for batch in batches) > ITEMS_MAX:
        raise InvalidShareRequestError(f"more than {ITEMS_MAX} acknowledgements for one partition: send fewer")
    highest_type = AcknowledgeType.RENEW if may_renew else AcknowledgeType.REJECT
    acknowledgements, offset = [], 0
    for batch in batches:
        first, last, types = batch.first_offset, batch.last_offset, batch.acknowledge_types
        if not offset <= first <= last:
            raise InvalidShareRequestError(f"an acknowledgement of the offsets {first} to {last} is out of order")
        if len(types) not in (1, last - first + 1):
            raise InvalidShareRequestError(
                f"{len(types)} acknowledge types for the offsets {first} to {last}: send one, or one for each offset"
            )
        offset = first
        for number, equal_types in groupby(types):
            if not 0 <= number <= highest_type:
                raise InvalidShareRequestError(f"acknowledge type {number}: this request may have 0 to {highest_type}")
            end_offset = last + 1 if len(types) == 1 else offset + len(list(equal_types))
            acknowledgements.append(Acknowledgement(offset, end_offset, AcknowledgeType(number)))
            offset = end_offset
    return acknowledgements
