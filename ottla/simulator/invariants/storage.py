"""Compares what a log claims with what its simulated disk would keep after a power loss."""

from collections.abc import Iterator
from itertools import pairwise

from ottla.cluster.node.broker import Broker
from ottla.kraft.store import FOLDER
from ottla.simulator.disk import SimDisk
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.partition_log import PartitionLog


def check_storage(node: int, log: PartitionLog, disk: SimDisk) -> None:
    """Check that the segments have no gaps, and that synced records are durable (S2, S5). Raises AssertionError."""
    label, synced_offset = f"{log.folder} on node {node}", log.state.flush_state.synced_offset
    assert synced_offset <= log.log_end_offset, f"{label}: {synced_offset} is synced, beyond its end"
    for segment, following in pairwise(log.state.segments):
        assert segment.name.gaps or segment.end_offset == following.base_offset, (
            f"{label}: a segment ends at {segment.end_offset}, and the next begins at {following.base_offset}"
        )
    # The older segments were checked while they were new.
    for segment in log.state.segments[-2:]:
        durable = disk.durable_size(segment.path) - segment.name.skipped_bytes
        assert (
            durable >= segment.size
            or durable >= segment.locate(max(synced_offset, segment.base_offset), reads=BLOCKING)[1]
        ), f"{label}: offset {synced_offset} counts as synced, but only {durable} bytes of {segment.path} are"


def check_failed_syncs(broker: Broker, disk: SimDisk) -> None:
    """Check that a log is offline after a sync of one of its segments has failed (S1). Raises AssertionError."""
    if not disk.failed_syncs:
        return
    for log in broker.directory.logs.values():
        assert log.state.offline is not None or disk.failed_syncs.isdisjoint(
            segment.path for segment in log.state.segments
        ), f"{log.folder} on node {broker.node_id} is still used after a failed sync (S1)"


def metadata_log_problems(node: int, disk: SimDisk) -> Iterator[str]:
    """Yield the failed syncs of a running node's metadata log. Each must end the node."""
    for path in sorted(disk.failed_syncs):
        if path.startswith(f"{FOLDER}/"):
            yield f"node {node} continues after a failed sync of {path} (S1, A2)"
