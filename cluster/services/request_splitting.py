"""Splits requests that change thousands of items into several requests to the controller.

The controller accepts or refuses each item separately anyway, and other requests can run in between.
"""

from collections.abc import Sequence
from itertools import batched
from typing import Any

from msgspec import structs

from ottla.common.wording import counted
from ottla.kraft.metadata.assignments import MAX_PARTITIONS_PER_REQUEST
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.kraft.metadata.replies import Reply
from ottla.kraft.metadata.requests import (
    AlterClientQuotas,
    AlterConfigs,
    AlterPartitionReassignments,
    ControllerRequest,
    CreateTopics,
    DeleteTopics,
    ElectLeaders,
)

ITEMS_PER_REQUEST = 50
"""Items per request. Refusing one with a helpful message takes the controller half a millisecond."""

# The field of each request with its items, and the field of its reply with the results.
_LIST_FIELDS: dict[type, tuple[str, str]] = {
    CreateTopics: ("topics", "topics"),
    DeleteTopics: ("names", "topics"),
    AlterConfigs: ("changes", "changes"),
    AlterClientQuotas: ("alterations", "entries"),
    ElectLeaders: ("partitions", "partitions"),
    AlterPartitionReassignments: ("reassignments", "partitions"),
}


def split_request(request: ControllerRequest) -> list[ControllerRequest]:
    """Return the request, or its parts to send one after the other. Raises PolicyViolationError."""
    if isinstance(request, CreateTopics):
        _check_partitions(request)
    field, _ = _LIST_FIELDS.get(type(request), ("", ""))
    items: Sequence[Any] = getattr(request, field, ())
    if len(items) <= ITEMS_PER_REQUEST:
        return [request]
    return [structs.replace(request, **{field: part}) for part in batched(items, ITEMS_PER_REQUEST, strict=False)]


def merge_replies(request: ControllerRequest, replies: Sequence[Reply]) -> Reply:
    """Combine the replies to the parts into the reply to the whole request."""
    if len(replies) == 1:
        return replies[0]
    _, reply_field = _LIST_FIELDS[type(request)]
    results = tuple(result for reply in replies for result in getattr(reply, reply_field))
    return structs.replace(replies[0], **{reply_field: results})


def _check_partitions(request: CreateTopics) -> None:
    count = sum(max(topic.partitions, len(topic.assignments), 1) for topic in request.topics)
    if len(request.topics) > 1 and count > MAX_PARTITIONS_PER_REQUEST:
        raise PolicyViolationError(
            f"{count} partitions in {counted(len(request.topics), 'topic')} are more than one request may create "
            f"({MAX_PARTITIONS_PER_REQUEST} partitions): split them into several requests"
        )
