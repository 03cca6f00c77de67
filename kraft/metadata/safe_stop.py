"""Decides whether a node can stop without making a partition or the metadata quorum unavailable for writes."""

from collections.abc import Collection

from ottla.kraft.metadata.draft import Draft


def stop_obstacle(draft: Draft, node_id: int, voters: Collection[int]) -> str:
    """Return what a node must wait for before it stops; "" if it can stop now.

    A quorum or a partition that is too small to ever spare the node is no obstacle, because waiting would not help.
    """
    for broker in draft.delta.brokers().values():
        if broker.in_controlled_shutdown and not broker.fenced and broker.node_id != node_id:
            return f"node {broker.node_id} is stopping"
    others = draft.eligible - {node_id}
    majority = len(voters) // 2 + 1
    if node_id in voters and len(others.intersection(voters)) < majority < len(voters):
        missing = sorted(set(voters) - others - {node_id})
        return f"the metadata quorum would lose its majority: the voters {missing} do not serve"
    return _partition_obstacle(draft, node_id, others)


def _partition_obstacle(draft: Draft, node_id: int, others: frozenset[int]) -> str:
    first, count, lagging = "", 0, set[int]()
    for topic_id, number, partition in draft.partitions():
        if node_id not in partition.isr:
            continue
        in_sync = others.intersection(partition.isr)
        if len(in_sync) < draft.facts(topic_id).min_isr < len(partition.replicas):
            first, count = first or f"{draft.delta.topic_name(topic_id)}-{number}", count + 1
            lagging.update(set(partition.replicas) - in_sync - {node_id})
    if not count:
        return ""
    partitions = first if count == 1 else f"{first} and {count - 1} more"
    return f"{partitions} would fall below min.insync.replicas: the replicas on nodes {sorted(lagging)} are not in sync"
