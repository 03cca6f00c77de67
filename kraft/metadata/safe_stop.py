"""Decides whether a node can stop without making a partition or the metadata quorum unavailable for writes."""

from collections.abc import Collection
from typing import NamedTuple

from ottla.common.wording import named_nodes
from ottla.kraft.metadata.draft import Draft


class StopFacts(NamedTuple):
    """What heartbeats tell the controller about a node's request to stop."""

    staying: Collection[int] = ()
    """The live brokers that have not asked to stop."""
    heard: Collection[int] = ()
    """The brokers that have sent a heartbeat since the node first asked."""


NO_STOP_FACTS = StopFacts()


def stop_obstacle(draft: Draft, node_id: int, voters: Collection[int], heard: Collection[int] | None = None) -> str:
    """Return what a node must wait for before it stops; "" if it can stop now.

    If `heard` is given, only these brokers are counted on, because one that has just failed is not fenced yet.

    A quorum or a partition that is too small to ever spare the node is no obstacle, because waiting would not help.

    The nodes of a host stop together, so each waits until the cluster can spare them all. The node is also checked
    alone: where replicas or voters share a host, the cluster may never spare the host, but one node at a time.
    """
    host = draft.image.hosts().nodes_on_host_of(node_id)
    for broker in draft.delta.brokers().values():
        if broker.in_controlled_shutdown and not broker.fenced and broker.node_id not in host:
            return f"node {broker.node_id} is stopping"
    for stopping in dict.fromkeys([host, frozenset([node_id])]):
        others = draft.eligible - stopping
        if obstacle := _obstacle(draft, stopping, voters, others):
            return obstacle
        silent = frozenset() if heard is None else others.difference(heard)
        if silent and _obstacle(draft, stopping, voters, others - silent):
            return f"the controller waits for a heartbeat of {named_nodes(silent)}"
    return ""


def _obstacle(draft: Draft, stopping: frozenset[int], voters: Collection[int], others: frozenset[int]) -> str:
    majority, staying = len(voters) // 2 + 1, set(voters) - stopping
    if len(staying & others) < majority <= len(staying) < len(voters):
        return f"the metadata quorum would lose its majority: it lacks {named_nodes(staying - others)}"
    return _partition_obstacle(draft, stopping, others)


def _partition_obstacle(draft: Draft, stopping: frozenset[int], others: frozenset[int]) -> str:
    first, count, lagging = "", 0, set[int]()
    for topic_id, number, partition in draft.partitions():
        if stopping.isdisjoint(partition.isr):
            continue
        in_sync = others.intersection(partition.isr)
        if len(in_sync) < draft.facts(topic_id).min_isr <= len(set(partition.replicas) - stopping):
            first, count = first or f"{draft.delta.topic_name(topic_id)}-{number}", count + 1
            lagging.update(set(partition.replicas) - in_sync - stopping)
    if not count:
        return ""
    partitions = first if count == 1 else f"{first} and {count - 1} more"
    return f"{partitions} would fall below min.insync.replicas: the replicas on {named_nodes(lagging)} are not in sync"
