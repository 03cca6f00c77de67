"""Divides a node's memory among everything that clients and other nodes can fill. Pure.

From 512 MB on, all shares together and an idle node fit into the limit, in a cluster of up to five nodes. That includes
the reserves of `SharedLimit`. So a share can only grow if another one shrinks:
tests/cluster/settings/test_memory_shares.py adds them up. On smaller nodes, the minimums keep each kind of work
possible, and the sum exceeds the limit. docs/reference/limits.md#memory lists what is not counted.
"""

from collections.abc import Collection
from typing import NamedTuple

from ottla.cluster.settings.endpoints import Endpoint

MIB = 1 << 20
UNLIMITED = 1 << 60
QUEUES_PER_LISTENER = 2
LARGEST_REQUEST_BYTES = 32 * MIB
"""The size of the largest gRPC or HTTP request."""
MAX_HELD_BYTES = 448 * MIB
"""Less than a quarter of a connection's HTTP/2 window, which its unread bytes must not use up."""
MAX_GRPC_REQUESTS_BYTES = 256 * MIB
MAX_HTTP_BODIES_BYTES = 64 * MIB
"""For each HTTP listener."""
MAX_FORWARDED_BYTES = 128 * MIB
MAX_STREAMS_BYTES = 60_000 * (33 << 10)
"""60,000 streams with one subscription each."""
DEFAULT_CONSUMER_BYTES = 256 * MIB
"""For a node without a memory limit: what one with 2 GiB has."""


class GrpcShares(NamedTuple):
    """The memory of one gRPC listener for the requests that are not yet in progress."""

    held_bytes: int
    """For its calls, with the bytes that no handler has read."""
    incomplete_bytes: int
    """For the requests that handlers wait for. Like one of Kafka's, two at a time may exceed it."""
    admitted_bytes: int
    """For the unary calls that have left each of its two queues."""


class MemoryShares(NamedTuple):
    """The limits that follow from a node's memory. A setting may lower some of them further."""

    grpc: GrpcShares
    peer_calls_bytes: int
    """Like `grpc.held_bytes`, for the streams to and from other nodes."""
    grpc_requests_bytes: int
    """For the gRPC requests in progress on all listeners."""
    streams_bytes: int
    """For the open gRPC streams of all listeners."""
    http_bodies_bytes: int
    """For the request bodies of all HTTP listeners."""
    kafka_requests_bytes: int
    """For the incomplete requests of each Kafka listener."""
    largest_kafka_request_bytes: int
    responses_bytes: int
    """For the unread responses of each listener."""
    forwarded_bytes: int
    """For the unanswered requests of each other node, with their decoded copies."""
    consumer_records_bytes: int
    """For the records of all gRPC and HTTP consumers."""
    key_indexes_bytes: int
    """For the indexes behind Get."""


def divide_memory(limit: int | None, machine_bytes: int, endpoints: Collection[Endpoint]) -> MemoryShares:
    """Return the shares of a node with these listeners.

    `limit` is the node's part of the memory limit, if any, and `machine_bytes` its part of the machine's memory.
    """
    memory = limit or UNLIMITED
    grpc_listeners = max(1, sum(endpoint.is_grpc for endpoint in endpoints))
    kafka_listeners = max(1, sum(endpoint.is_kafka for endpoint in endpoints))
    http_listeners = max(1, sum(endpoint.is_http for endpoint in endpoints))
    return MemoryShares(
        grpc=_divide_for_grpc(limit // grpc_listeners if limit else machine_bytes),
        peer_calls_bytes=_clamp(memory // 32, 16 * MIB, MAX_HELD_BYTES),
        # Streams are not read while this is full, so it has room for the largest request.
        grpc_requests_bytes=_clamp(memory // 16, LARGEST_REQUEST_BYTES, MAX_GRPC_REQUESTS_BYTES),
        # A node with 2 GB serves 10,000 streams. Smaller nodes have less to spare, because the idle node takes more of
        # their limit.
        streams_bytes=_clamp((memory - 256 * MIB) // 5, 32 * MIB, MAX_STREAMS_BYTES),
        # A body that does not fit is refused. So the listeners share one budget, which has room for the largest.
        http_bodies_bytes=_clamp(memory // 16, LARGEST_REQUEST_BYTES, http_listeners * MAX_HTTP_BODIES_BYTES),
        # This also decides how many clients can log in at the same time.
        kafka_requests_bytes=max(memory // 16 // kafka_listeners, 2 * MIB),
        # Not a share of its own: one request at a time may exceed the share above.
        largest_kafka_request_bytes=max(memory // 8, 4 * MIB),
        # A full budget only makes responses smaller. PEER counts, because it serves the consoles of other nodes.
        responses_bytes=max(memory // 16 // max(1, len(endpoints)), 2 * MIB),
        # A sixteenth for four other nodes. Further requests wait on the node that forwards them.
        forwarded_bytes=_clamp(memory // 64, 2 * MIB, MAX_FORWARDED_BYTES),
        # An eighth leaves room for the records of two other nodes whose consumers move here.
        consumer_records_bytes=limit // 8 if limit else min(machine_bytes // 8, DEFAULT_CONSUMER_BYTES),
        # This is what the other shares leave.
        key_indexes_bytes=max(((limit or machine_bytes) - 432 * MIB) // 16, 2 * MIB),
    )


def _divide_for_grpc(memory: int) -> GrpcShares:
    return GrpcShares(
        held_bytes=_clamp(memory // 8, 16 * MIB, MAX_HELD_BYTES),
        incomplete_bytes=_clamp(memory // 36, 4 * MIB, MAX_GRPC_REQUESTS_BYTES),
        # A request is in memory before it counts as one in progress. The minimum lets four large ones run at a time.
        admitted_bytes=_clamp(memory // 16 // QUEUES_PER_LISTENER, 4 * MIB, 32 * MIB),
    )


def _clamp(size: int, least: int, most: int) -> int:
    return min(max(size, least), most)
