"""The shares of a node's memory fit into its limit, and the guide shows them."""

import re
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from ottla.cluster.grpc_server.admission import QueueLimits
from ottla.cluster.limits.call_queue import MAX_RESERVED_BYTES, SPARE_FRACTION
from ottla.cluster.limits.shared_limit import RESERVE_DIVISOR
from ottla.cluster.listeners.grpc.server import MAX_MESSAGE_BYTES
from ottla.cluster.listeners.kafka.server import KafkaLimits
from ottla.cluster.settings.endpoints import parse_endpoints
from ottla.cluster.settings.memory_shares import MIB, QUEUES_PER_LISTENER, MemoryShares, divide_memory
from ottla.cluster.settings.node_config import NodeConfig
from ottla.storage import log_config

ROOT = Path(__file__).parents[3]
(LISTENERS,) = re.findall(r"OTTLA_LISTENERS: (\S+)", (ROOT / "docker-compose.yml").read_text())
ENDPOINTS = parse_endpoints("listeners", LISTENERS).values()
NODES = 5
IDLE_BYTES = 80 * MIB
STREAM_BYTES = 33 << 10
"""A stream with one subscription."""


def shares_of(limit: int | None) -> MemoryShares:
    return divide_memory(limit, 16 << 30, ENDPOINTS)


def most_bytes(limit: int) -> dict[str, float]:
    """Return what each kind of work can take, by the first words of its row in the guide."""
    shares, with_reserve = shares_of(limit), 1 + 1 / RESERVE_DIVISOR
    queue = QueueLimits.of(1_000_000, shares.grpc_queue)
    queues = QUEUES_PER_LISTENER * sum(endpoint.is_grpc for endpoint in ENDPOINTS)
    kafka_listeners = sum(endpoint.is_kafka for endpoint in ENDPOINTS)
    return {
        "gRPC requests that [wait unread]": queues * queue.max_calls * queue.window_bytes * (1 + SPARE_FRACTION),
        "gRPC requests that a queue has admitted": queues * queue.budget_bytes,
        "gRPC requests that arrive slowly": queues * queue.max_slow_requests * MAX_RESERVED_BYTES,
        "gRPC requests in progress": shares.grpc_requests_bytes * with_reserve,
        "open gRPC streams": shares.streams_bytes * with_reserve,
        "bodies of HTTP requests": shares.http_bodies_bytes * with_reserve,
        "requests of Kafka clients": kafka_listeners * shares.kafka_requests_bytes * with_reserve,
        "responses with records that clients have not read": len(ENDPOINTS) * shares.responses_bytes,
        "records that other nodes forward": (NODES - 1) * shares.forwarded_bytes,
        "records of gRPC and HTTP consumers": shares.consumer_records_bytes,
        "an idle node": IDLE_BYTES,
    }


@given(st.integers(512_000_000, 4 << 30) | st.integers(4 << 30, 1 << 40))
@example(512_000_000)
@example(512 * MIB)
@example(1 << 30)
@example(2_000_000_000)
@example(8 << 30)
def test_from_512_mb_on_all_shares_and_an_idle_node_fit_into_the_limit(limit: int) -> None:
    assert sum(most_bytes(limit).values()) <= limit


@pytest.mark.parametrize(("column", "limit"), [(-3, 256 * MIB), (-2, 512 * MIB), (-1, 2048 * MIB)])
def test_the_guide_shows_every_share_and_the_sum(column: int, limit: int) -> None:
    lines = (ROOT / "docs/guides/operations/memory.md").read_text().splitlines()
    rows = [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")][2:]
    sizes = most_bytes(limit)
    sizes["together"] = sum(sizes.values())
    for row, (name, size) in zip(rows, sizes.items(), strict=True):
        assert (row[0][: len(name)], row[column]) == (name, f"{size / MIB:,.0f}")


@pytest.mark.parametrize(("limit", "streams"), [(2_000_000_000, 10_000), (None, 60_000)])
def test_a_node_has_room_for_the_streams_of_a_proxy(limit: int | None, streams: int) -> None:
    assert shares_of(limit).streams_bytes >= streams * STREAM_BYTES


def test_the_smallest_node_accepts_the_largest_requests() -> None:
    shares = shares_of(256_000_000)
    assert min(shares.grpc_requests_bytes, shares.http_bodies_bytes) >= MAX_MESSAGE_BYTES
    assert shares.largest_kafka_request_bytes > log_config.MAX_MESSAGE_BYTES


def test_without_a_limit_the_listeners_do_not_reduce_each_others_shares() -> None:
    shares = shares_of(None)
    assert KafkaLimits.of(NodeConfig(), shares) == KafkaLimits()
    assert shares.grpc_queue == (4 << 30, 4 << 30, 32 * MIB, 1 << 30)
    assert (shares.grpc_requests_bytes, shares.http_bodies_bytes) == (256 * MIB, 2 * 64 * MIB)
    assert (shares.forwarded_bytes, shares.consumer_records_bytes) == (128 * MIB, 128 * MIB)
