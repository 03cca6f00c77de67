"""Lets `ottla.migrations.lowest_level` use a node's disk, its peers and its controller."""

import msgspec

from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.membership.introductions import request_introductions
from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.peers.network import INTRODUCE, Peer, PeerGoneError, PeerNetwork
from ottla.kraft.metadata.records import MIN_METADATA_LEVEL
from ottla.kraft.metadata.requests import ReadIndex, UpdateMetadataLevel
from ottla.kraft.metadata_cache import Metadata
from ottla.kraft.store import StoreContent, peek
from ottla.migrations import lowest_level
from ottla.migrations.old_directory import OldDirectory, peek_if_old
from ottla.retries import topic_names
from ottla.storage.disk import Disk

TIMEOUT_S = 5.0


def find_old_directory(disk: Disk) -> StoreContent | None:
    """Read a data directory without changing it. Raises DataDirectoryError, UnreadableFileError, OSError."""
    return peek_if_old(peek, disk)


async def migrate(disk: Disk, old: StoreContent, node_id: int, listed: dict[int, str], network: PeerNetwork) -> bytes:
    """Run `OldDirectory.prepare`. The `listed` addresses of the voters may be newer than the stored ones."""
    directory = OldDirectory(disk, node_id, old.batches, topic_names)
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
        findings=directory.findings,
    )

    async def ask() -> dict[int, NodeIntroduction]:
        return {peer.node_id: answer for peer, answer in (await request_introductions(network, peers)).items()}

    service = lowest_level.WaitingService(INTRODUCE, msgspec.msgpack.encode(own), node_id, PeerGoneError)
    return await directory.prepare(network, service, old.membership.voters, {peer.node_id for peer in peers}, ask)


async def ask_for_lowest_level(metadata: Metadata, controller: ControllerClient) -> None:
    """Return when the cluster has at least the lowest level."""

    async def read() -> int:
        await controller.call(ReadIndex(), TIMEOUT_S)
        return metadata.image.metadata_level

    await lowest_level.ask_for_lowest_level(read, lambda to: controller.call(UpdateMetadataLevel(level=to), TIMEOUT_S))
