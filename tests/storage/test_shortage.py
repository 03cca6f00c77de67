"""The error "too many open files" does not count as a disk failure or as the death of a peer."""

import asyncio
import errno
import gc
import os
import resource
import socket
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

import psutil
import pytest

from ottla.cluster.peers.grpc_network import GrpcPeerNetwork
from ottla.cluster.peers.network import Peer, Probe
from ottla.kraft.raft.messages import HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.store import RaftStore
from ottla.storage import real_syncs, spare_descriptor
from ottla.storage.errors import TooManyFilesError
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory, LogIdentity
from ottla.storage.partition_log import PartitionLog
from ottla.storage.real_disk import RealDisk
from tests.storage.batches import NOW_MS, batch
from tests.support.log_directories import OLD, create_log
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.usefixtures("without_shared_cluster")

SMALL = LogConfig(segment_bytes=64)
LISTING_DESCRIPTORS = int(psutil.LINUX)
"""On Linux, psutil also counts the descriptor with which it lists the others."""


@contextmanager
def no_descriptors() -> Iterator[None]:
    """Prevent this process from opening files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@contextmanager
def all_descriptors_in_use() -> Iterator[None]:
    """Let this process open a file only after it has closed another one."""
    gc.collect()
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as cleanup:
        # An open takes the lowest free number. When that is the last one of the count, no higher one is in use.
        while (fd := os.open(os.devnull, os.O_RDONLY)) < psutil.Process().num_fds() - 1 - LISTING_DESCRIPTORS:
            cleanup.callback(os.close, fd)
        os.close(fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, (fd, limits[1]))
        cleanup.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        yield


def test_a_log_that_cannot_open_a_new_segment_continues_later(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    log = PartitionLog.create(disk, "t-0", SMALL)
    log.append_as_leader(batch(b"a"), 0, NOW_MS)
    with no_descriptors(), pytest.raises(TooManyFilesError, match="ulimit -n") as raised:
        log.append_as_leader(batch(b"b"), 0, NOW_MS)
    assert raised.value.retriable
    assert log.state.offline is None
    assert log.append_as_leader(batch(b"b"), 0, NOW_MS).base_offset == 1
    disk.close()


async def test_new_logs_are_synced_while_all_file_descriptors_are_in_use(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    disk._syncs._syncfs = False
    synced: set[int] = set()
    with patch.object(spare_descriptor, "sync_file", lambda fd: synced.add(os.fstat(fd).st_ino)):
        for name in "abc":
            disk.make_folder(name)
            file = disk.open(f"{name}/f", create=True)
            with all_descriptors_in_use():
                async with asyncio.timeout(LIMIT_S):
                    await disk.sync([file])
    assert synced == {(tmp_path / name).stat().st_ino for name in ("", *"abc")}
    disk.close()


async def test_a_sync_waits_if_not_even_the_spare_descriptor_can_be_used(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    file, pauses = disk.open("f", create=True), list[float]()
    with ExitStack() as shortage:

        async def pause(seconds: float) -> None:
            pauses.append(seconds)
            if len(pauses) == 3:
                shortage.close()

        shortage.enter_context(no_descriptors())
        with patch("asyncio.sleep", pause), patch.object(spare_descriptor, "sync_file") as sync_file:
            await disk.sync([file])
    assert (len(pauses), sync_file.call_count) == (3, 1)
    disk.close()


@pytest.mark.parametrize("code", [errno.EIO, errno.EMFILE])
async def test_a_failed_sync_of_a_folder_is_not_repeated_during_a_shortage(tmp_path: Path, code: int) -> None:
    """A second fsync could succeed although names were lost. A FUSE daemon can answer one with EMFILE."""
    disk = RealDisk(tmp_path)
    disk.make_folder("a")
    errors = [OSError(errno.EMFILE, "open failed", "a"), OSError(code, "fsync failed")]
    with patch.object(real_syncs, "sync_path", side_effect=errors), pytest.raises(OSError, match="fsync failed"):
        await disk.sync_folder("a")
    disk.close()


async def test_a_folder_that_is_removed_during_a_shortage_needs_no_sync(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    for _ in range(2):
        with all_descriptors_in_use():
            async with asyncio.timeout(LIMIT_S):
                await disk.sync_folder("removed")
    disk.close()


async def test_the_creation_of_a_log_can_be_repeated(tmp_path: Path) -> None:
    """The first attempt leaves a folder, so the second one lists the data directory."""
    disk, identity = RealDisk(tmp_path), LogIdentity("t", OLD, 0)
    directory = await LogDirectory.open(disk, node_id=1)
    for _ in range(2):
        with no_descriptors(), pytest.raises(TooManyFilesError):
            await create_log(directory, identity, SMALL)
    await create_log(directory, identity, SMALL)
    await directory.close()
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
