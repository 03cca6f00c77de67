"""Data of a newer release is refused by name. It is neither guessed at, nor skipped, nor reported as damaged."""

import asyncio
from collections.abc import Callable
from unittest.mock import Mock
from uuid import UUID

import msgspec
import pytest

from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.records.group_record import OffsetCommitKey, decode_record, encode_key
from ottla.cluster.messaging.delays.records import DelayValue, decode
from ottla.common.formats import UnknownFormatError
from ottla.retries.core import dead_letter_records, retry_log_records
from ottla.simulator.cluster import SimCluster, until
from ottla.storage import checkpoint
from ottla.storage.producers.producer_state import ProducerStates
from tests.simulation.brokers import create_topic

READERS: dict[str, Callable[[], object]] = {
    "producer state version 9": lambda: ProducerStates.decode(msgspec.msgpack.encode((9, []))),
    "delayed record version 9": lambda: decode(msgspec.msgpack.encode(DelayValue(0, UUID(int=0), 0, b"", 9))),
    "OffsetCommitValue version 9": lambda: decode_record(encode_key(OffsetCommitKey()), b"\x00\x09" + bytes(30)),
    "type 99": lambda: Coordinator.read(Mock(), b"\x00\x63", b"", Mock()),
    "retry log record version 9": lambda: retry_log_records.read([("ottla-retry-version", b"9")]),
    "dead letter version 9": lambda: dead_letter_records.read(0, 0, b"", b"", [("ottla-dead-letters-version", b"9")]),
}


@pytest.mark.parametrize("name", READERS)
def test_a_record_of_a_newer_release_is_refused(name: str) -> None:
    with pytest.raises(UnknownFormatError, match=f"has {name}, .* run a newer release"):
        READERS[name]()


@pytest.mark.parametrize(
    "path",
    [
        *("node.meta", "directory.id", "starts", "high-watermarks", "applied-metadata"),
        *("t-0/partition.meta", "t-0/log.checkpoint"),
        *("__cluster_metadata-0/quorum-state", "__cluster_metadata-0/directory.id"),
    ],
)
@pytest.mark.virtual_time
async def test_a_node_does_not_start_with_a_file_of_a_newer_release(path: str) -> None:
    cluster = SimCluster(1, 1)
    node = cluster.node(1)
    node.start()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=1)
    await asyncio.sleep(10)
    await node.leave()
    await checkpoint.write(node.disk, path, b"unknown", 9)
    node.start()
    await until(lambda: not node.alive, 30, "the end of the node")
    reason = node.take_outcome()
    assert f"{path} has" in reason
    assert "version 9, which this release" in reason
    assert checkpoint.read(node.disk, path) == (9, b"unknown")
