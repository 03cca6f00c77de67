"""Checks the invariants of a simulated cluster after the events that can break them."""

import asyncio
from collections.abc import Collection, Iterator
from functools import partial
from itertools import count, product

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition
from ottla.common.concurrency import run_until_first_ends
from ottla.kraft.metadata.brokers import MAX_PARTITIONS_PER_STEP
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.cluster import SimCluster
from ottla.simulator.invariants.backups import BackupInvariants
from ottla.simulator.invariants.compaction import CompactionInvariant
from ottla.simulator.invariants.groups import (
    ClassicGroupInvariant,
    OffsetInvariant,
    OffsetReplayInvariant,
    check_groups,
)
from ottla.simulator.invariants.leases import lease_problems
from ottla.simulator.invariants.metadata import check_image
from ottla.simulator.invariants.raft import RaftInvariants
from ottla.simulator.invariants.raft_leader import RaftLeaderInvariants
from ottla.simulator.invariants.recovery import RecoveryInvariants
from ottla.simulator.invariants.replicas import ReplicaInvariants
from ottla.simulator.invariants.storage import check_failed_syncs, metadata_log_problems
from ottla.simulator.invariants.transactions import TransactionInvariants

SWEEP_S = 0.5
"""Everything is also checked at this interval, which finds brokers that have started."""
SWEEPS_PER_REPLAY = 6
"""The checks of transactions read whole logs, so they run less often."""
REACTION_S = 0.01
"""Enough for a running node to handle an event, because computing takes no virtual time."""


class InvariantWatch:
    """Runs the checks after each election, each change of the metadata, and each move of a high watermark."""

    def __init__(
        self, cluster: SimCluster, damaged: Collection[int], damaged_replicas: Collection[tuple[int, str]] = ()
    ) -> None:
        """Watch a cluster, except the damaged nodes and replicas, which ReplicaInvariants describes."""
        self._cluster = cluster
        self._replicas = ReplicaInvariants(cluster, damaged, damaged_replicas)
        self._compaction = CompactionInvariant(self._replicas)
        self._raft = RaftInvariants()
        self._backups = BackupInvariants(cluster)
        self._classic_groups = ClassicGroupInvariant()
        self._offset_replay = OffsetReplayInvariant()
        self._transactions = TransactionInvariants()
        self.of_clients: list[OffsetInvariant] = []
        self._checked_image = -1
        self._cluster_id = ""
        self._changed = asyncio.Event()
        self._moved: dict[Partition, Broker] = {}
        self._subscribed: set[Partition] = set()
        self._needs_sweep = False
        self._raft_leaders = RaftLeaderInvariants()
        self.recovery = RecoveryInvariants()
        self._violation: AssertionError | None = None
        cluster.on_opened.add(self._check_opened)

    async def run(self) -> None:
        """Check until cancelled. Raises AssertionError for the first violation."""
        await run_until_first_ends(self._check_changes(), self._sweep_periodically())

    async def _sweep_periodically(self) -> None:
        failed_syncs: set[str] = set()
        for sweep in count():
            # A node that stops first waits for its writes in progress, which may take longer than REACTION_S.
            earlier, failed_syncs = failed_syncs, set(self._failed_metadata_syncs())
            assert not earlier & failed_syncs, min(earlier & failed_syncs)
            self._request_sweep()
            if sweep % SWEEPS_PER_REPLAY == 0:
                for broker in self._replicas.readable_brokers():
                    self._transactions.check_transactions(broker)
                    self._compaction.check_final_values(broker)
            if before := set(self._problems()):
                await asyncio.sleep(REACTION_S)
                for problem in self._problems():
                    assert problem not in before, problem
            await asyncio.sleep(SWEEP_S)

    def _failed_metadata_syncs(self) -> Iterator[str]:
        for node in self._cluster.nodes:
            if node.listens and not node.is_paused:
                yield from metadata_log_problems(node.node_id, node.disk)

    def _problems(self) -> Iterator[str]:
        """Yield the states that a node must leave within REACTION_S."""
        undamaged = self._replicas.readable_brokers()
        for broker in self._cluster.brokers():
            node = self._cluster.node(broker.node_id)
            if node.listens and not node.is_paused:
                yield from lease_problems(broker)
                if broker in undamaged:
                    yield from self._offset_replay.replay_problems(broker)

    def check_at_rest(self) -> None:
        """Check that every replica is intact, in a healthy cluster without clients. Raises AssertionError."""
        self._replicas.check_all_intact()
        for broker in self._cluster.brokers():
            self._transactions.check_transactions(broker)
            self._compaction.check_final_values(broker)

    def forget_quorum(self) -> None:
        """Call this after `ottla quorum recover`, which may lose committed entries of the metadata log."""
        self._raft, self._raft_leaders = RaftInvariants(), RaftLeaderInvariants()

    def _request_sweep(self, *_details: object) -> None:
        self._needs_sweep = True
        self._changed.set()

    def _note_commit(self, broker: Broker, partition: Partition) -> None:
        self._moved[partition] = broker
        self._changed.set()

    def _check_opened(self, broker: Broker) -> None:
        """Check at once, before the node replicates. The error is raised later, because it would end the node."""
        try:
            self.recovery.check_opened(broker, self._cluster.node(broker.node_id).disk)
        except AssertionError as error:
            self._violation = error

    async def _check_changes(self) -> None:
        """Check in a task, because a callback runs in the middle of its node's step."""
        while await self._changed.wait():
            self._changed.clear()
            moved, self._moved = self._moved, {}
            for partition, broker in moved.items():
                self._replicas.check_commit(broker, partition)
                if partition.topic == OFFSETS_TOPIC:
                    self._check_coordinators(broker)
            if self._needs_sweep:
                self._needs_sweep = False
                self._sweep()

    def _check_coordinators(self, broker: Broker) -> None:
        check_groups(broker)
        self._classic_groups.check_generations(broker)
        brokers = self._replicas.intact_brokers() if self.of_clients else []
        if broker in brokers:
            for invariant, shard in product(self.of_clients, broker.coordinators.all_shards()):
                invariant.check_offsets(shard.machine.offsets, brokers)

    def _check_cluster_id(self, broker: Broker) -> None:
        if cluster_id := broker.incarnation.cluster_id:
            self._cluster_id = self._cluster_id or cluster_id
            assert cluster_id == self._cluster_id, f"node {broker.node_id} belongs to a second cluster"

    def _sweep(self) -> None:
        if self._violation is not None:
            raise self._violation
        self._backups.check_backups()
        for broker in self._cluster.brokers():
            self._check_cluster_id(broker)
        self._raft_leaders.check_leaders(self._cluster.brokers(), self._replicas.never_damaged_brokers())
        self._replicas.check_roles()
        self._replicas.check_logs()
        for broker in self._cluster.brokers():
            self._raft.check_node(broker)
            check_failed_syncs(broker, self._cluster.node(broker.node_id).disk)
            self._check_coordinators(broker)
            if broker.image.offset > self._checked_image:
                self._checked_image = broker.image.offset
                # The controller removes a fenced broker from many ISRs in several steps.
                takes_steps = sum(1 for _ in broker.image.partitions()) > MAX_PARTITIONS_PER_STEP
                check_image(broker.image, unsettled=broker.image.brokers if takes_steps else ())
            broker.driver.on_leadership.add(self._request_sweep)
            broker.driver.on_membership.add(self._request_sweep)
            broker.metadata.on_change.add(self._request_sweep)
            for partition in broker.replicas.partitions.values():
                if partition not in self._subscribed:
                    self._subscribed.add(partition)
                    partition.on_commit.add(partial(self._note_commit, broker, partition))
