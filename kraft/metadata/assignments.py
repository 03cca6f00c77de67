"""Chooses and validates the replicas of new partitions, and creates their records."""

from collections.abc import Sequence
from uuid import UUID

from ottla.common.wording import counted
from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.errors import (
    InvalidPartitionsError,
    InvalidReplicaAssignmentError,
    InvalidReplicationFactorError,
    PolicyViolationError,
)
from ottla.kraft.metadata.placement import UsableBroker, place
from ottla.kraft.metadata.records import PartitionRecord

MAX_PARTITIONS_PER_REQUEST = 10_000
ITEMS_SHOWN_MAX = 100
"""The maximum number of items of a list in an error message."""


def place_replicas(
    draft: Draft, topic: str, partitions: int, replication_factor: int, existing: Sequence[Sequence[int]] = ()
) -> list[tuple[int, ...]]:
    """Place the replicas of new partitions. Raises InvalidPartitionsError, InvalidReplicationFactorError,
    PolicyViolationError.
    """
    check_count(topic, partitions)
    brokers = draft.delta.brokers()
    alive = sorted(draft.eligible)
    hosts = draft.image.hosts()
    if (count := hosts.count(brokers)) < min(replication_factor, len(brokers)):
        raise InvalidReplicationFactorError(
            f"topic {topic!r} cannot have replication factor {replication_factor}: replicas of a partition never "
            f"share a host, and the {len(brokers)} brokers run on {counted(count, 'host')} (broker.host); use at most "
            f"{count}, or add hosts"
        )
    if not 1 <= replication_factor <= len(brokers):
        raise InvalidReplicationFactorError(
            f"topic {topic!r} cannot have replication factor {replication_factor}: the cluster has "
            f"{counted(len(brokers), 'broker')} ({len(alive)} up); use at most {len(brokers)}, or add brokers"
        )
    if not alive:
        raise InvalidReplicationFactorError(
            f"topic {topic!r} cannot be placed: no broker is up ({len(brokers)} registered)"
        )
    degraded = draft.health.brokers()
    usable = [
        UsableBroker(node_id, broker.rack, broker.eligible, node_id in degraded)
        for node_id, broker in sorted(brokers.items())
    ]
    return place(usable, partitions, replication_factor, draft.rng, existing, hosts)


def check_count(topic: str, partitions: int) -> None:
    """Validate the number of new partitions. Raises InvalidPartitionsError, PolicyViolationError."""
    if partitions < 1:
        raise InvalidPartitionsError(f"topic {topic!r} cannot have {partitions} partitions: it needs at least one")
    if partitions > MAX_PARTITIONS_PER_REQUEST:
        raise PolicyViolationError(
            f"{partitions} new partitions of topic {topic!r} exceed the limit of one request "
            f"({MAX_PARTITIONS_PER_REQUEST}): create fewer and add the others afterwards"
        )


def check_manual(
    draft: Draft, topic: str, assignments: Sequence[tuple[int, ...]], replication_factor: int
) -> list[tuple[int, ...]]:
    """Validate manual assignments; all must have `replication_factor` replicas.

    Raises InvalidReplicaAssignmentError, PolicyViolationError.
    """
    check_count(topic, len(assignments))
    for replicas in assignments:
        check_replicas(draft, topic, replicas)
        if len(replicas) != replication_factor:
            raise InvalidReplicaAssignmentError(
                f"topic {topic!r} has {counted(replication_factor, 'replica')} per partition, but the assignment "
                f"{_listed(replicas)} has {len(replicas)}"
            )
        if not any(replica in draft.eligible for replica in replicas):
            raise InvalidReplicaAssignmentError(
                f"none of the brokers {_listed(replicas)} assigned to a partition of topic {topic!r} is alive; live "
                f"brokers: {_listed(sorted(draft.eligible))}"
            )
    return list(assignments)


def check_replicas(draft: Draft, topic: str, replicas: Sequence[int], present: Sequence[int] = ()) -> None:
    """Validate an assignment. Raises InvalidReplicaAssignmentError naming the unknown or repeated broker, or the host.

    `present` has the partition's replicas so far. If they have come to share hosts, as many may continue to do so.
    """
    if not replicas:
        raise InvalidReplicaAssignmentError(f"an assignment of topic {topic!r} names no broker")
    if len(set(replicas)) != len(replicas):
        raise InvalidReplicaAssignmentError(
            f"the assignment {_listed(replicas)} of topic {topic!r} names a broker twice"
        )
    brokers = draft.delta.brokers()
    unknown = [replica for replica in replicas if replica not in brokers]
    if unknown:
        raise InvalidReplicaAssignmentError(
            f"the assignment {_listed(replicas)} of topic {topic!r} names "
            f"{'a broker that is' if len(unknown) == 1 else 'brokers that are'} not registered: "
            f"{_listed(unknown)}; registered brokers: {_listed(sorted(brokers))}"
        )
    hosts = draft.image.hosts()
    if hosts.surplus(replicas) > hosts.surplus(present):
        host = next(hosts.of(replica) for replica in replicas if hosts.shares(replica, replicas))
        sharing = [replica for replica in replicas if hosts.of(replica) == host]
        raise InvalidReplicaAssignmentError(
            f"the assignment {_listed(replicas)} of topic {topic!r} has several replicas on host {host!r} (brokers "
            f"{_listed(sharing)}): choose brokers on different hosts; `ottla cluster describe` shows them"
        )


def new_partition(draft: Draft, topic_id: UUID, number: int, replicas: tuple[int, ...]) -> PartitionRecord:
    """Return a partition whose live replicas are in sync, the first healthy one as leader."""
    isr = tuple(replica for replica in replicas if replica in draft.eligible)
    assert isr, replicas
    affected = draft.health.affected()
    leader = next((replica for replica in isr if replica not in affected), isr[0])
    return PartitionRecord(topic_id=topic_id, partition=number, replicas=replicas, isr=isr, leader=leader)


def _listed(numbers: Sequence[int]) -> str:
    shown = ", ".join(str(number) for number in numbers[:ITEMS_SHOWN_MAX]) or "none"
    return shown if len(numbers) <= ITEMS_SHOWN_MAX else f"{shown} and {len(numbers) - ITEMS_SHOWN_MAX} more"
