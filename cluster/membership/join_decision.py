"""Decides what a node without a quorum leader does next: create a cluster, join one, or wait. Pure.

Exactly one node creates the cluster: the one with the lowest id among the configured voters, and only when all others
have answered that they are new and have the same voters. Nodes with empty folders never vote (Raft thesis, 4.4), so a
minority that has lost its folders cannot create a second cluster next to the first.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec import Struct

from ottla.cluster.failover.controller_locator import in_words


class NodeIntroduction(Struct, frozen=True):
    """A node's description of itself, which it sends to any node, even of another cluster.

    is_new: its metadata log is empty and it knows no leader. voters: the ids in its settings. leader_id: -1 when none
    is known. recoveries: how often its cluster was recovered without a majority.
    """

    node_id: int
    directory_id: bytes
    cluster_id: str
    is_new: bool
    voters: tuple[int, ...]
    leader_id: int = -1
    leader_address: str = ""
    recoveries: int = 0


class FormCluster(NamedTuple):
    """Create a cluster."""


class JoinCluster(NamedTuple):
    """Ask these members of the cluster for admission."""

    nodes: tuple[int, ...]


class RetryJoin(NamedTuple):
    """Keep asking. reason: what the node waits for, and what an operator can do."""

    reason: str


def next_step(
    own: NodeIntroduction, heard: Mapping[int, NodeIntroduction], *, is_pinned: bool = False
) -> FormCluster | JoinCluster | RetryJoin:
    """Return the next step. heard: the answers of this round, by the id that was asked. is_pinned: the node has its
    cluster id from its settings.
    """
    answers = {node: each for node, each in heard.items() if each.node_id == node != own.node_id}
    members = {node: each for node, each in answers.items() if not each.is_new}
    if own.cluster_id:
        # A member without an id may be forming another cluster.
        members = {node: each for node, each in members.items() if each.cluster_id == own.cluster_id}
    clusters = {each.cluster_id for each in members.values() if each.cluster_id}
    if len(clusters) > 1:
        return RetryJoin(_describe_conflict(members))
    if members:
        newest = max(each.recoveries for each in members.values())
        return JoinCluster(tuple(sorted(node for node, each in members.items() if each.recoveries == newest)))
    if own.cluster_id:
        return RetryJoin(_none_of_ours(own, answers, is_pinned=is_pinned))
    return _found_or_wait(own, answers)


def _found_or_wait(own: NodeIntroduction, answers: Mapping[int, NodeIntroduction]) -> FormCluster | RetryJoin:
    others = [node for node in sorted(own.voters) if node != own.node_id]
    missing = [node for node in others if node not in answers]
    if missing:
        return RetryJoin(
            f"node {own.node_id} is new and waits for {nodes(missing)}: a cluster is created when every voter of "
            f"controller.quorum.voters has answered that it is new, and joined when one of them belongs to it. Start "
            f"{nodes(missing)}, or correct the list"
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
        return RetryJoin(f"{nodes(others)} will create the cluster that node {own.node_id} waits for")
    if own.node_id != min(own.voters):
        return RetryJoin(f"node {min(own.voters)} is about to create the cluster")
    return FormCluster()


def _describe_conflict(members: Mapping[int, NodeIntroduction]) -> str:
    found = ", ".join(f"node {node} to {each.cluster_id}" for node, each in members.items() if each.cluster_id)
    return (
        f"the voters of controller.quorum.voters belong to different clusters ({found}): keep only those of the "
        f"cluster that this node is to join"
    )


def _none_of_ours(own: NodeIntroduction, answers: Mapping[int, NodeIntroduction], *, is_pinned: bool) -> str:
    others = sorted({each.cluster_id for each in answers.values()} - {"", own.cluster_id})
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


def nodes(ids: Iterable[int]) -> str:
    """Format node ids as text: "node 1", "nodes 1 and 2"."""
    named = sorted(ids)
    return f"{'nodes' if len(named) > 1 else 'node'} {in_words(named)}"


def _ids(ids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(ids)))
