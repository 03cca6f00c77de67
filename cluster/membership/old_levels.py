"""Refuses a data directory or a cluster whose metadata level is below the lowest one that this release supports.

Both checks only read, so an earlier release can continue as before.
"""

import re
from collections.abc import Iterable

from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.peers.network import Peer
from ottla.errors import OttlaError
from ottla.kraft.metadata import records
from ottla.kraft.metadata.errors import UnsupportedMetadataLevelError
from ottla.kraft.metadata.replies import Refused
from ottla.kraft.metadata.requests import UpdateMetadataLevel
from ottla.kraft.raft.membership import NOBODY, Membership
from ottla.kraft.raft.messages import EntryKind
from ottla.kraft.store import peek
from ottla.storage.disk import Disk
from ottla.storage.errors import DataDirectoryError, write_permission_advice

TIMEOUT_S = 1.0
_CURRENT_LEVEL = re.compile(r"the metadata level (\d+) cannot be lowered")


def refuse_old_directory(disk: Disk) -> None:
    """Keep a node from using a data directory whose metadata log ends at an unsupported level.

    A node that is still copying an old log also has such a level. But it was admitted at a supported one, so the part
    that it has copied does not list its directory as a member yet.

    Raises UnsupportedMetadataLevelError, DataDirectoryError (another user's files), UnreadableFileError, OSError.
    """
    try:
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
    if any(member.directory_id == stored.directory_id for member in membership.members):
        _require_supported("the data directory", level)


async def confirm_cluster_level(members: Iterable[NodeIntroduction], controller: ControllerClient) -> bool:
    """Check the level of a cluster before this node asks to join it. Returns False if the level is not known yet.

    Raises UnsupportedMetadataLevelError.
    """
    leader = None
    for member in members:
        if member.min_metadata_level >= records.MIN_METADATA_LEVEL:
            # That node has made the same check.
            return True
        if member.leader_address:
            leader = Peer(member.leader_id, member.leader_address)
    if leader is None:
        return False
    try:
        # No request between nodes returns the level. Every release refuses this one, and names its level.
        reply = await controller.call_node(leader, UpdateMetadataLevel(level=-1), TIMEOUT_S)
    except OttlaError:
        return False
    if not isinstance(reply, Refused) or not (match := _CURRENT_LEVEL.match(reply.refusal.message)):
        return False
    level = int(match[1])
    _require_supported("the cluster", level)
    return level > 0


def _require_supported(what: str, level: int) -> None:
    """Level 0 passes: that cluster is being created."""
    if 0 < level < records.MIN_METADATA_LEVEL:
        raise UnsupportedMetadataLevelError(
            f"{what} is at metadata level {level}, and this release needs at least {records.MIN_METADATA_LEVEL}: run "
            "Ottla 0.4.0 (commit f3b07cf16d96662b84839830e11ebc87a7f52569) on all nodes of the cluster, then "
            f"`ottla cluster raise-level {records.MIN_METADATA_LEVEL}`. Nothing was changed; see compatibility.md"
        )
