"""The error "too many open files" does not count as a disk failure or as the death of a peer."""

import resource
import socket
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from ottla.cluster.peers.grpc_network import GrpcPeerNetwork
from ottla.cluster.peers.network import Peer, Probe
from ottla.kraft.raft.messages import HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.store import RaftStore
from ottla.storage.errors import TooManyFilesError
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.real_disk import RealDisk
from tests.storage.batches import NOW_MS, batch

pytestmark = pytest.mark.usefixtures("without_shared_cluster")

SMALL = LogConfig(segment_bytes=64)


@contextmanager
def no_descriptors() -> Iterator[None]:
    """Prevent this process from opening files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_a_log_that_cannot_open_a_new_segment_continues_later(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    log = PartitionLog.create(disk, "t-0", SMALL)
    log.append_as_leader(batch(b"a"), 0, NOW_MS)
    with no_descriptors(), pytest.raises(TooManyFilesError, match="ulimit -n") as raised:
        log.append_as_leader(batch(b"b"), 0, NOW_MS)
    assert raised.value.retriable
    assert log.offline is None
    assert log.append_as_leader(batch(b"b"), 0, NOW_MS).base_offset == 1
    disk.close()


@pytest.mark.needs("linux")
async def test_records_are_synced_without_a_new_file_descriptor(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    log = PartitionLog.create(disk, "t-0", SMALL)
    log.append_as_leader(batch(b"a"), 0, NOW_MS)
    ticket = log.begin_flush()
    await disk.work(lambda: None)
    with no_descriptors():
        await disk.sync(ticket.files)
    log.complete_flush(ticket)
    assert log.flushed_offset == 1
    disk.close()


async def test_a_write_to_the_metadata_log_can_be_repeated(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    store = await RaftStore.open(disk, wall_ms=NOW_MS)
    persist = Persist(1, HardState(3, 1), None, None, ())
    with no_descriptors(), pytest.raises(TooManyFilesError):
        await store.persist(deque([persist]))
    await store.persist(deque([persist]))
    await store.close()
    disk.close()


async def test_a_peer_that_cannot_be_probed_is_not_dead() -> None:
    network = GrpcPeerNetwork(1, "127.0.0.1:0", lambda: "")
    with socket.create_server(("127.0.0.1", 0)) as alive:
        port = alive.getsockname()[1]
        peers = [Peer(2, f"127.0.0.1:{port}"), Peer(3, f"localhost:{port}")]
        assert {await network.probe(each, 10) for each in peers} == {Probe.ALIVE}
        with no_descriptors():
            assert {await network.probe(each, 10) for each in peers} == {Probe.SILENT}
    assert await network.probe(peers[0], 10) is Probe.DEAD
    await network.close()
