"""Lets `ottla.migrations.lowest_level` use a node's disk, its peers and its controller."""

from collections.abc import Mapping
from functools import partial

import msgspec

from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.membership.introductions import request_introductions
from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.peers.network import INTRODUCE, Peer, PeerGoneError, PeerNetwork
from ottla.common.concurrency import run_uncancelled
from ottla.kraft.metadata.records import MIN_METADATA_LEVEL
from ottla.kraft.metadata.requests import ReadIndex, UpdateMetadataLevel
from ottla.kraft.metadata_cache import Metadata
from ottla.kraft.store import StoreContent, peek
from ottla.migrations import lowest_level
from ottla.migrations.data_directory import rename_logs
from ottla.retries import topic_names
from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import DataDirectoryError, write_permission_advice

TIMEOUT_S = 5.0


def find_old_directory(disk: Disk) -> StoreContent | None:
    """Read a data directory without changing it. Raises DataDirectoryError, UnreadableFileError, OSError.

    A node that is still copying an old log also has an old level. But it was admitted later, so the part that it has
    copied does not list its directory as a member yet.
    """
    try:
        stored = peek(disk)
    except PermissionError as error:
        raise DataDirectoryError(f"the data directory is not readable: {error}; {write_permission_advice()}") from error
    is_member = any(member.directory_id == stored.directory_id for member in stored.membership.members)
    return stored if is_member and lowest_level.ends_at_old_level(stored.batches) else None


async def migrate(disk: Disk, old: StoreContent, node_id: int, listed: Mapping[int, str], network: PeerNetwork) -> None:
    """Wait until this node may open its directory, and prepare it. It listens on `network` meanwhile, and closes that.

    Args:
        listed: The addresses in controller.quorum.voters, which may be newer than those in the directory.
    """
    addresses = [*listed.items(), *((member.node_id, member.address) for member in old.membership.members)]
    peers = {Peer(*address) for address in addresses if address[0] != node_id}
    own = NodeIntroduction(
        node_id=node_id,
        directory_id=old.directory_id or b"",
        cluster_id="",
        is_new=False,
        voters=tuple(sorted(listed)),
        recoveries=old.membership.recoveries,
        min_metadata_level=MIN_METADATA_LEVEL,
    )

    async def ask() -> dict[int, NodeIntroduction]:
        return {peer.node_id: answer for peer, answer in (await request_introductions(network, peers)).items()}

    try:
        await network.serve(lowest_level.WaitingService(INTRODUCE, msgspec.msgpack.encode(own), node_id, PeerGoneError))
        await lowest_level.wait_for_voters(node_id, old.membership.voters, old.batches, ask)
    finally:
        await run_uncancelled(network.close())
    await rename_logs(disk, old.batches, topic_names, partial(checkpoint.read, disk), partial(checkpoint.write, disk))


async def ask_for_lowest_level(metadata: Metadata, controller: ControllerClient) -> None:
    """Return when the cluster has at least the lowest level."""

    async def read() -> int:
        await controller.call(ReadIndex(), TIMEOUT_S)
        return metadata.image.metadata_level

    await lowest_level.ask_for_lowest_level(read, lambda to: controller.call(UpdateMetadataLevel(level=to), TIMEOUT_S))
