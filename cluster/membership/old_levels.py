"""Takes a cluster from any earlier metadata level to the lowest one at which this release runs.

No broker of this release registers below that level, so only Raft runs there. The level cannot be lowered again, and
releases before the previous one do not support it. So it is raised in one of two ways:

- If all registered brokers support it, as in a rolling upgrade from the previous release, any controller raises it. A
  node asks for that when its registration is refused.
- Otherwise the registrations say nothing about what runs now. A controller of this release then waits until no node of
  an older release answers, and until the leases of those that are only silent have ended. One that returns later is
  refused, because its registration does not support the level.

Opening a data directory may already write what older releases cannot read. So a node with an old directory first waits,
without any change, until the raise is possible. Until then, the operator can still return to the older release.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import NamedTuple

import msgspec

from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.membership.introductions import request_introductions
from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.peers.network import INTRODUCE, AcceptedStream, Peer, PeerGoneError, PeerNetwork
from ottla.common.concurrency import run_uncancelled
from ottla.common.node_log import get_logger
from ottla.common.wording import named_nodes
from ottla.errors import OttlaError
from ottla.kraft.metadata import records
from ottla.kraft.metadata.errors import UnsupportedMetadataLevelError
from ottla.kraft.metadata.requests import ReadIndex, UpdateMetadataLevel
from ottla.kraft.metadata_cache import Metadata
from ottla.kraft.raft.membership import NOBODY, Membership
from ottla.kraft.raft.messages import EntryKind
from ottla.kraft.store import FOLDER, peek
from ottla.migrations.data_directory import refuse_unversioned
from ottla.storage.disk import Disk
from ottla.storage.errors import DataDirectoryError, write_permission_advice

log = get_logger("upgrade")

PREVIOUS_MIN_LEVEL = 6
"""The previous release names this as its lowest level. All older ones name 1."""
PAUSE_S, TIMEOUT_S, REPEAT_S = 0.2, 5.0, 30.0


def older_nodes_obstacle(answers: Mapping[int, NodeIntroduction]) -> str:
    """Name the nodes that could not run at the raised level, or return ""."""
    older = [node_id for node_id, answer in answers.items() if answer.min_metadata_level < PREVIOUS_MIN_LEVEL]
    if not older:
        return ""
    return (
        f"{named_nodes(older, 'runs', 'run')} a release before 0.5.0, from which no rolling upgrade is possible: stop "
        "all nodes, and then start them with this release"
    )


def opening_obstacle(node_id: int, voters: Collection[int], answers: Mapping[int, NodeIntroduction]) -> str:
    """Return why a node may not open its old data directory yet, or "". `voters` are those that the directory knows."""
    if obstacle := older_nodes_obstacle(answers):
        return obstacle
    missing = set(voters) - {node_id, *answers}
    # A leader has a majority, even if the voters have changed while this node was down.
    if 2 * len(missing) < len(voters) or any(answer.leader_id >= 0 for answer in answers.values()):
        return ""
    return f"a majority of the voters must run this release: start {named_nodes(missing)} with it"


class OldDirectory(NamedTuple):
    """A data directory whose metadata log ends below the lowest level."""

    level: int
    directory_id: bytes
    membership: Membership


def find_old_directory(disk: Disk) -> OldDirectory | None:
    """Read a data directory without changing it. Raises DataDirectoryError, UnreadableFileError, OSError.

    A node that is still copying an old log also has an old level. But it was admitted later, so the part that it has
    copied does not list its directory as a member yet.
    """
    try:
        refuse_unversioned(disk.list(FOLDER))
        stored = peek(disk)
    except PermissionError as error:
        raise DataDirectoryError(f"the data directory is not readable: {error}; {write_permission_advice()}") from error
    level = records.level_of(stored.snapshot_data) if stored.snapshot else 0
    membership = stored.snapshot.membership if stored.snapshot else NOBODY
    for entry in stored.entries:
        if entry.kind is EntryKind.COMMAND:
            level = records.level_of(entry.data)
        elif entry.kind is EntryKind.MEMBERSHIP:
            membership = Membership.decode(entry.data)
    own = next((member for member in membership.members if member.directory_id == stored.directory_id), None)
    if own is None or not 0 < level < records.MIN_METADATA_LEVEL:
        return None
    return OldDirectory(level, own.directory_id, membership)


class _WaitingService(NamedTuple):
    """Tells other nodes only that this one runs, and which release."""

    introduction: NodeIntroduction

    async def call(self, _source: int, method: str, _request: bytes) -> bytes:
        if method != INTRODUCE:
            raise PeerGoneError(f"node {self.introduction.node_id} waits to upgrade its data directory")
        return msgspec.msgpack.encode(self.introduction)

    async def stream(self, _method: str, _stream: AcceptedStream) -> None:
        """End the stream at once."""


async def wait_to_open(old: OldDirectory, node_id: int, listed: Mapping[int, str], network: PeerNetwork) -> None:
    """Wait until this node may open its directory. It listens on `network` meanwhile, and closes that afterwards.

    Args:
        listed: The addresses in controller.quorum.voters, which may be newer than those in the directory.
    """
    addresses = [*listed.items(), *((member.node_id, member.address) for member in old.membership.members)]
    peers = {Peer(*address) for address in addresses if address[0] != node_id}
    own = NodeIntroduction(
        node_id=node_id,
        directory_id=old.directory_id,
        cluster_id="",
        is_new=False,
        voters=tuple(sorted(listed)),
        recoveries=old.membership.recoveries,
        min_metadata_level=records.MIN_METADATA_LEVEL,
    )

    async def obstacle() -> str:
        answers = {peer.node_id: answer for peer, answer in (await request_introductions(network, peers)).items()}
        return opening_obstacle(node_id, old.membership.voters, answers)

    try:
        await network.serve(_WaitingService(own))
        await _wait(f"the data directory is at metadata level {old.level}, and stays unchanged for now", obstacle)
    finally:
        await run_uncancelled(network.close())


async def outlast_older_nodes(
    metadata: Metadata, ask_members: Callable[[], Awaitable[Mapping[int, NodeIntroduction]]], session_s: float
) -> None:
    """Wait until a controller that was just elected may raise the level. It renews no lease meanwhile."""
    if all(broker.max_metadata_level >= records.MIN_METADATA_LEVEL for broker in metadata.image.brokers.values()):
        return

    async def obstacle() -> str:
        if answering := older_nodes_obstacle(await ask_members()):
            return answering
        await asyncio.sleep(session_s)
        return older_nodes_obstacle(await ask_members())

    await _wait("the metadata level cannot be raised yet", obstacle)


async def ask_for_lowest_level(
    refusal: UnsupportedMetadataLevelError, metadata: Metadata, controller: ControllerClient
) -> None:
    """Have the cluster raised after it has refused this broker. Raises the refusal if its level is too high."""

    async def obstacle() -> str:
        try:
            await controller.call(ReadIndex(), TIMEOUT_S)
            if metadata.image.metadata_level < records.MIN_METADATA_LEVEL:
                await controller.call(UpdateMetadataLevel(level=records.MIN_METADATA_LEVEL), TIMEOUT_S)
                log.info("metadata level raised", metadata_level=records.MIN_METADATA_LEVEL)
        except OttlaError as error:
            return str(error)
        return ""

    await _wait(f"this release needs metadata level {records.MIN_METADATA_LEVEL}", obstacle)
    if metadata.image.metadata_level > records.LATEST_METADATA_LEVEL:
        raise refusal


async def _wait(state: str, find_obstacle: Callable[[], Awaitable[str]]) -> None:
    """Wait until there is no obstacle. Log each new one, and repeat it periodically."""
    loop = asyncio.get_running_loop()
    logged, logged_s = "", 0.0
    while obstacle := await find_obstacle():
        if obstacle != logged or loop.time() > logged_s + REPEAT_S:
            log.warning(state, reason=obstacle)
            logged, logged_s = obstacle, loop.time()
        await asyncio.sleep(PAUSE_S)
