"""The shares of a node's memory fit into its limit."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from docgen.limits import most_bytes, shares_of
from ottla.cluster.listeners.grpc.table import LARGE
from ottla.cluster.listeners.kafka.server import KafkaLimits
from ottla.cluster.settings.memory_shares import MIB
from ottla.cluster.settings.node_config import NodeConfig
from ottla.storage import log_config

STREAM_BYTES = 33 << 10
"""A stream with one subscription."""


@given(st.integers(512_000_000, 4 << 30) | st.integers(4 << 30, 1 << 40))
@example(512_000_000)
@example(512 * MIB)
@example(1 << 30)
@example(2_000_000_000)
@example(8 << 30)
def test_from_512_mb_on_all_shares_and_an_idle_node_fit_into_the_limit(limit: int) -> None:
    assert sum(most_bytes(limit).values()) <= limit


@pytest.mark.parametrize(("limit", "streams"), [(2_000_000_000, 10_000), (None, 60_000)])
def test_a_node_has_room_for_the_streams_of_a_proxy(limit: int | None, streams: int) -> None:
    assert shares_of(limit).streams_bytes >= streams * STREAM_BYTES


def test_the_smallest_node_accepts_the_largest_requests() -> None:
    shares = shares_of(256_000_000)
    assert min(shares.grpc_requests_bytes, shares.http_bodies_bytes) >= LARGE
    assert shares.largest_kafka_request_bytes > log_config.MAX_MESSAGE_BYTES


def test_without_a_limit_the_listeners_do_not_reduce_each_others_shares() -> None:
    shares = shares_of(None)
    assert KafkaLimits.of(NodeConfig(), shares) == KafkaLimits()
    assert shares.grpc == (448 * MIB, 256 * MIB, 32 * MIB)
    assert (shares.grpc_requests_bytes, shares.http_bodies_bytes) == (256 * MIB, 2 * 64 * MIB)
    assert (shares.forwarded_bytes, shares.consumer_records_bytes) == (128 * MIB, 256 * MIB)
