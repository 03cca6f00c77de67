"""Checks the invariants of a simulated cluster after the events that can break them."""

import asyncio
from collections import Counter
from collections.abc import Collection
from functools import partial

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition
from ottla.concurrency import run_until_first_ends
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.kraft.raft.messages import Entry
from ottla.lab.invariants import ReplicaInvariants
from ottla.lab.sim_cluster import SimCluster

SWEEP_S = 0.5
"""Everything is also checked at this interval, which finds brokers that have started."""


class RaftInvariants:
    """Checks three properties of the Raft paper's figure 3 in the metadata quorum."""

    def __init__(self) -> None:
        self._leaders: dict[int, int] = {}
        self._committed: dict[int, Entry] = {}
        self._checked_to: dict[Broker, int] = {}
        # The highest committed index, and a term in which it was already committed.
        self._highest = self._highest_term = 0

    def check_node(self, broker: Broker) -> None:
        """Compare a node with everything seen so far. Raises AssertionError."""
        node, raft = broker.node_id, broker.driver.node
        if raft.leader_id == node:
            other = self._leaders.setdefault(raft.term, node)
            assert other == node, f"nodes {other} and {node} both led term {raft.term} (Election Safety)"
            assert raft.term <= self._highest_term or raft.last_index >= self._highest, (
                f"node {node} leads term {raft.term} without the committed entry {self._highest} (Leader Completeness)"
            )
        for index in range(max(raft.first_index, self._checked_to.get(broker, 0)), raft.commit_index + 1):
            entry = raft.entry_at(index)
            assert self._committed.setdefault(index, entry) == entry, (
                f"node {node} has committed another entry at index {index} (State Machine Safety)"
            )
        self._checked_to[broker] = raft.commit_index + 1
        if raft.commit_index > self._highest:
            self._highest, self._highest_term = raft.commit_index, raft.term


def check_groups(broker: Broker) -> None:
    """Check that no partition belongs to two members of a KIP-848 group. Raises AssertionError."""
    for shard in broker.coordinators.all_shards():
        for name, group in shard.machine.groups.consumer.groups.items():
            owners = Counter(each for one in group.committed.members.values() for each in one.assigned | one.revoking)
            twice = sorted(each for each, count in owners.items() if count > 1)
            assert not twice, f"two members of group {name} on node {broker.node_id} own {twice[0]}"


class InvariantWatch:
    """Runs the checks after each election, each change of the metadata, and each move of a high watermark."""

    def __init__(self, cluster: SimCluster, damaged: Collection[int]) -> None:
        """damaged: as for ReplicaInvariants."""
        self._cluster = cluster
        self._replicas = ReplicaInvariants(cluster, damaged)
        self._raft = RaftInvariants()
        self._changed = asyncio.Event()
        self._moved: dict[Partition, Broker] = {}
        self._subscribed: set[Partition] = set()
        self._needs_sweep = False

    async def run(self) -> None:
        """Check until cancelled. Raises AssertionError for the first violation."""
        await run_until_first_ends(self._check_changes(), self._sweep_periodically())

    async def _sweep_periodically(self) -> None:
        while True:
            self._request_sweep()
            await asyncio.sleep(SWEEP_S)

    def _request_sweep(self, *_details: object) -> None:
        self._needs_sweep = True
        self._changed.set()

    def _note_commit(self, broker: Broker, partition: Partition) -> None:
        self._moved[partition] = broker
        self._changed.set()

    async def _check_changes(self) -> None:
        """Check in a task, because a callback runs in the middle of its node's step."""
        while await self._changed.wait():
            self._changed.clear()
            moved, self._moved = self._moved, {}
            for partition, broker in moved.items():
                self._replicas.check_commit(broker, partition)
                if partition.topic == OFFSETS_TOPIC:
                    check_groups(broker)
            if self._needs_sweep:
                self._needs_sweep = False
                self._sweep()

    def _sweep(self) -> None:
        self._replicas.check_roles()
        self._replicas.check_logs()
        for broker in self._cluster.brokers():
            self._raft.check_node(broker)
            check_groups(broker)
            broker.driver.on_leadership.add(self._request_sweep)
            broker.metadata.on_change.add(self._request_sweep)
            for partition in broker.replicas.partitions.values():
                if partition not in self._subscribed:
                    self._subscribed.add(partition)
                    partition.on_commit.add(partial(self._note_commit, broker, partition))
