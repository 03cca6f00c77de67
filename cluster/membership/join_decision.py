"""Decides what a node without a quorum leader does next: create a cluster, join one, or wait. Pure.

Exactly one node creates the cluster: the one with the lowest id among the configured voters, and only when all others
have answered that they are new and have the same voters. Nodes with empty folders never vote (Raft thesis, 4.4), so a
minority that has lost its folders cannot create a second cluster next to the first.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec import Struct

from ottla.common.wording import named_nodes


class NodeIntroduction(Struct, frozen=True):
    """A node's description of itself, which it sends to any node, even of another cluster."""

    node_id: int
    directory_id: bytes
    cluster_id: str
    is_new: bool
    """Whether its metadata log is empty and it knows no leader."""
    voters: tuple[int, ...]
    """The ids in its settings."""
    leader_id: int = -1
    """-1 if it knows no leader."""
    leader_address: str = ""
    recoveries: int = 0
    """How often its cluster was recovered without a majority."""
    min_metadata_level: int = 1
    """The lowest level at which its release runs."""
    findings: bytes = b""


class FormCluster(NamedTuple):
    """Create a cluster."""


class JoinCluster(NamedTuple):
    """Ask these members of the cluster for admission."""

    nodes: tuple[int, ...]


class RetryJoin(NamedTuple):
    """Keep asking."""

    reason: str
    """What the node waits for, and what an operator can do."""


def next_step(
    own: NodeIntroduction, heard: Mapping[int, NodeIntroduction], *, is_pinned: bool = False
) -> FormCluster | JoinCluster | RetryJoin:
    """Return the next step, given the answers of this round by the id that was asked.

    `is_pinned` says that the node has its cluster id from its settings.
    """
    answers = {node: answer for node, answer in heard.items() if answer.node_id == node != own.node_id}
    members = {node: answer for node, answer in answers.items() if not answer.is_new}
    if own.cluster_id:
        # A member without an id may be forming another cluster.
        members = {node: answer for node, answer in members.items() if answer.cluster_id == own.cluster_id}
    clusters = {answer.cluster_id for answer in members.values() if answer.cluster_id}
    if len(clusters) > 1:
        return RetryJoin(_describe_conflict(members))
    if members:
        newest = max(answer.recoveries for answer in members.values())
        return JoinCluster(tuple(sorted(node for node, answer in members.items() if answer.recoveries == newest)))
    if own.cluster_id:
        return RetryJoin(_describe_unreachable_cluster(own, answers, is_pinned=is_pinned))
    return _form_or_wait(own, answers)


def _form_or_wait(own: NodeIntroduction, answers: Mapping[int, NodeIntroduction]) -> FormCluster | RetryJoin:
    others = [node for node in sorted(own.voters) if node != own.node_id]
    missing = [node for node in others if node not in answers]
    if missing:
        return RetryJoin(
            f"node {own.node_id} is new and is waiting for {named_nodes(missing)}: it creates a cluster once every "
            "voter in controller.quorum.voters has confirmed that it is new too, or joins the cluster that one of "
            f"them belongs to. Start {named_nodes(missing)}, or correct the list"
        )
    for node in others:
        if answers[node].cluster_id:
            return RetryJoin(
                f"node {node} belongs to cluster {answers[node].cluster_id}, by its cluster.id or its data directory, "
                f"so no new cluster is created. Start a voter of that cluster, or restore a backup"
            )
        if sorted(answers[node].voters) != sorted(own.voters):
            return RetryJoin(
                f"node {own.node_id} has the voters {_ids(own.voters)} in controller.quorum.voters, node {node} has "
                f"{_ids(answers[node].voters)}: no cluster is created until both lists match"
            )
    if own.node_id not in own.voters:
        return RetryJoin(f"{named_nodes(others)} will create the cluster that node {own.node_id} waits for")
    if own.node_id != min(own.voters):
        return RetryJoin(f"node {min(own.voters)} is about to create the cluster")
    return FormCluster()


def _describe_conflict(members: Mapping[int, NodeIntroduction]) -> str:
    clusters = ", ".join(f"node {node} to {member.cluster_id}" for node, member in members.items() if member.cluster_id)
    return (
        f"the voters of controller.quorum.voters belong to different clusters ({clusters}): keep only those of the "
        f"cluster that this node is to join"
    )


def _describe_unreachable_cluster(
    own: NodeIntroduction, answers: Mapping[int, NodeIntroduction], *, is_pinned: bool
) -> str:
    others = sorted({answer.cluster_id for answer in answers.values()} - {"", own.cluster_id})
    there = f"; those that answer belong to {', '.join(others)}" if others else ""
    if is_pinned:
        return (
            f"node {own.node_id} has cluster.id {own.cluster_id}, and no node with that cluster's metadata answers"
            f"{there}. Correct cluster.id, start a voter of that cluster, or restore a backup. To create a new, empty "
            f"cluster instead, remove cluster.id on all nodes"
        )
    return (
        f"the data directory of node {own.node_id} belongs to cluster {own.cluster_id}, and no node of it answers"
        f"{there}. Start one of its voters, correct controller.quorum.voters, or give this node an empty directory"
    )


def _ids(ids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(ids)))
