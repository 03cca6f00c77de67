"""Looks up offsets by name or time, at the partition leaders."""

from collections.abc import Mapping
from enum import Enum
from typing import Literal, NamedTuple

from ottla.client.cluster_view import ATTEMPT_TIMEOUT_S, ClusterView
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.client.retrying import retry_while_unavailable
from ottla.v1 import log_pb2 as pb

REMOTE_SEARCH_S = 10.0
"""After this time, a node ends a search in an object store and gives the reason."""

IsolationLevel = Literal["read_committed", "read_uncommitted"]
ISOLATION_LEVELS = {
    "read_committed": pb.ISOLATION_LEVEL_READ_COMMITTED,
    "read_uncommitted": pb.ISOLATION_LEVEL_READ_UNCOMMITTED,
}


class OffsetSpec(Enum):
    """Named offsets."""

    EARLIEST = "earliest"
    LATEST = "latest"
    MAX_TIMESTAMP = "max-timestamp"


class OffsetAndTime(NamedTuple):
    """The result of a lookup."""

    offset: int
    """It is -1 if no record matches."""
    timestamp_ms: int
    """It is -1 unless the lookup was by time."""


_SPECS = {
    OffsetSpec.EARLIEST: pb.OFFSET_SPEC_EARLIEST,
    OffsetSpec.LATEST: pb.OFFSET_SPEC_LATEST,
    OffsetSpec.MAX_TIMESTAMP: pb.OFFSET_SPEC_MAX_TIMESTAMP,
}


async def find_offsets(
    view: ClusterView,
    queries: Mapping[tuple[str, int], OffsetSpec | int],
    isolation_level: IsolationLevel = "read_uncommitted",
) -> dict[tuple[str, int], OffsetAndTime]:
    """Look up offsets at each leader, and retry while leaders change. By default, a log ends at its high watermark.

    Raises BrokerError for the first failure, NoBrokerError.
    """
    topics = sorted({topic for topic, _ in queries})
    return await retry_while_unavailable(view, topics, lambda: _find_once(view, queries, isolation_level))


async def _find_once(
    view: ClusterView, queries: Mapping[tuple[str, int], OffsetSpec | int], isolation_level: IsolationLevel
) -> dict[tuple[str, int], OffsetAndTime]:
    by_node: dict[int, pb.ListOffsetsRequest] = {}
    for (topic, partition), spec_or_time in queries.items():
        leader = view.leader(topic, partition)
        if leader.node_id < 0:
            raise view.errors.get(topic) or NoBrokerError(
                str(view.absence(topic, partition) or f"{topic}-{partition} has no leader at the moment")
            )
        request = by_node.setdefault(
            leader.node_id, pb.ListOffsetsRequest(isolation_level=ISOLATION_LEVELS[isolation_level])
        )
        query = request.queries.add(topic=topic, partition=partition)
        if isinstance(spec_or_time, OffsetSpec):
            query.spec = _SPECS[spec_or_time]
        else:
            query.timestamp_ms = spec_or_time
    offsets: dict[tuple[str, int], OffsetAndTime] = {}
    for node_id, request in by_node.items():
        reply = await _ask(view, node_id, request)
        for offset in reply.offsets:
            if offset.HasField("error"):
                raise BrokerError(offset.error)
            offsets[offset.topic, offset.partition] = OffsetAndTime(offset.offset, offset.timestamp_ms)
    return offsets


async def _ask(view: ClusterView, node_id: int, request: pb.ListOffsetsRequest) -> pb.ListOffsetsResponse:
    # A search by time may download records, for one partition after the other.
    searches = sum(
        view.topics[query.topic].uses_object_store
        for query in request.queries
        if query.spec not in (pb.OFFSET_SPEC_EARLIEST, pb.OFFSET_SPEC_LATEST) and query.topic in view.topics
    )
    timeout_s = REMOTE_SEARCH_S + searches * ATTEMPT_TIMEOUT_S if searches else ATTEMPT_TIMEOUT_S
    return await view.ask_log(
        lambda stub, timeout: stub.ListOffsets(request, timeout=timeout), timeout_s=timeout_s, node_id=node_id
    )
