"""Invariants of replication, which are checked while a simulation runs. The numbers refer to docs/contributing/bugs.md.

A batch that was ever below the high watermark of a replica is committed. So every replica that has this offset below
its high watermark has the same batch (I1, I3, I6). Every replica that the controller may elect, in the ISR or the ELR,
has all committed batches on its disk. A wrong ISR lasts only milliseconds, so it is checked more often than the logs.
With flush.policy=os a crash may lose committed batches, so these rules do not apply to such partitions.
"""

from collections.abc import Collection
from uuid import UUID

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.records.batch import iter_headers, iter_validated
from ottla.simulator.cluster import SimCluster
from ottla.simulator.invariants.storage import check_storage
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import LogDamagedError

ALL_REPLICAS = "*"
"""Stands for all folders of a node among the damaged replicas."""


class ReplicaInvariants:
    """Compares the replicas with the committed batches, with each other, and with their disks."""

    def __init__(
        self, cluster: SimCluster, damaged: Collection[int] = (), damaged_replicas: Collection[tuple[int, str]] = ()
    ) -> None:
        """Keep both collections, which the caller may change later."""
        self._damaged_replicas = damaged_replicas
        """The node and folder of single replicas that are not checked until their repair."""
        self._ever_damaged_replicas: set[tuple[int, str]] = set()
        self._cluster = cluster
        self._damaged = damaged
        """The nodes that are not checked, because a fault has destroyed their data."""
        self._ever_damaged: set[int] = set()
        # (partition, base offset) -> (leader epoch, CRC)
        self._batches: dict[tuple[TopicIdPartition, int], tuple[int, int]] = {}
        self._checked_to: dict[Partition, int] = {}
        # (partition, leader epoch) -> node
        self._leaders: dict[tuple[TopicIdPartition, int], int] = {}
        # (the highest high watermark of any replica so far, the leader epoch of the record before it)
        self._committed: dict[TopicIdPartition, tuple[int, int]] = {}
        self._lowest_min_isr: dict[TopicIdPartition, int] = {}
        self._image = EMPTY_IMAGE
        self._expected_strays: set[str] = set()
        """The folders of the stray logs that follow an election which no second log has confirmed."""

    def check_roles(self) -> None:
        """Check that every replica that may be elected has all committed records (KIP-903). Raises AssertionError."""
        replicas: dict[tuple[TopicIdPartition, int], Partition] = {}
        for broker in self.intact_brokers():
            self._check_served(broker)
            if broker.image.offset > self._image.offset:
                self._image = broker.image
            for identity, partition in broker.replicas.partitions.items():
                if self.is_checked(broker, partition):
                    replicas[identity, broker.node_id] = partition
                    self._note_committed(partition)
        for topic, number, state in self._image.partitions():
            identity = TopicIdPartition(topic.topic_id, number)
            for node_id in (*state.isr, *state.elr):
                candidate = replicas.get((identity, node_id))
                if candidate is not None:
                    self._check_candidate(node_id, candidate)

    def check_commit(self, broker: Broker, partition: Partition) -> None:
        """Check a replica whose high watermark has moved, and those that may be elected. Raises AssertionError."""
        identity, replicas = partition.identity, dict[int, Partition]()
        brokers = self.intact_brokers()
        for peer in brokers:
            if peer.image.offset > self._image.offset:
                self._image = peer.image
            replica = peer.replicas.partitions.get(identity)
            if replica is not None and self.is_checked(peer, replica):
                replicas[peer.node_id] = replica
        state = self._image.partition(*identity)
        if replicas.get(broker.node_id) is partition and state is not None:
            self._note_committed(partition)
            self._check_leader(broker, partition, brokers)
            if broker.node_id not in self._ever_damaged:
                check_storage(broker.node_id, partition.log, self._cluster.node(broker.node_id).disk)
            for node_id, candidate in replicas.items():
                if node_id in state.isr or node_id in state.elr:
                    self._check_candidate(node_id, candidate)

    def intact_brokers(self) -> list[Broker]:
        """Return the running brokers whose data no fault is destroying."""
        self._ever_damaged.update(self._damaged)
        self._ever_damaged_replicas.update(self._damaged_replicas)
        return [broker for broker in self._cluster.brokers() if broker.node_id not in self._damaged]

    def never_damaged_brokers(self) -> list[Broker]:
        """Return the running brokers whose data no fault has destroyed at any time."""
        return [broker for broker in self.intact_brokers() if broker.node_id not in self._ever_damaged]

    def _note_committed(self, partition: Partition) -> None:
        offset = partition.high_watermark
        if offset > self._committed.get(partition.identity, (0, 0))[0]:
            self._committed[partition.identity] = offset, partition.log.state.epochs.epoch_at(offset - 1)

    def _restored_end(self, replica: Partition) -> int:
        """Return the end of the records in the object store, in a restored cluster. Any leader can get them there."""
        if not self._image.restore.key:
            return 0
        # A replica that was just created does not know its remote log yet.
        return max(uploaded_offset(replica), self._image.remote_log(*replica.identity).end_offset)

    def _check_candidate(self, node_id: int, candidate: Partition) -> None:
        offset, epoch = self._committed.get(candidate.identity, (0, 0))
        log = candidate.log
        if offset <= self._restored_end(candidate):
            return
        assert log.state.flush_state.synced_offset >= offset, (
            f"{candidate.name} on node {node_id}, which may be elected: "
            f"its disk holds {log.state.flush_state.synced_offset} of {offset} committed (I2, I3)"
        )
        actual_epoch = log.state.epochs.epoch_at(offset - 1)
        assert offset <= log.local_start_offset or actual_epoch == epoch, (
            f"{candidate.name} on node {node_id}, which may be elected: "
            f"the record before {offset} is of epoch {actual_epoch}, the committed one was of {epoch} (I1)"
        )

    def check_logs(self) -> None:
        """Check the batches that were committed since the last call. Raises AssertionError."""
        brokers = self.intact_brokers()
        for broker in brokers:
            self._check_stray_logs(broker)
            for partition in broker.replicas.partitions.values():
                if self.is_checked(broker, partition):
                    self._check_replica(broker, partition)
                    self._check_leader(broker, partition, brokers)
                else:
                    self._checked_to.pop(partition, None)

    def check_all_intact(self) -> None:
        """Read every replica again from its start, when all damage should be repaired. Raises AssertionError."""
        for broker in self._cluster.brokers():
            for partition in broker.replicas.partitions.values():
                label, log = f"{partition.name} on node {broker.node_id}", partition.log
                assert partition.offline is None, f"{label} is offline at the end: {partition.offline}"
                offset = log.local_start_offset
                while offset < log.log_end_offset:
                    try:
                        batches = log.read(offset, 1 << 20, end_offset=log.log_end_offset, reads=BLOCKING)
                    except OttlaError as error:
                        raise AssertionError(f"{label} is damaged at the end: {error}") from error
                    _check_checksums(label, batches)
                    headers = [header for _, header in iter_headers(batches)]
                    assert headers or log.config.compacts, f"{label} has no records from {offset} at the end"
                    if not log.config.compacts:
                        for header in headers:
                            assert header.base_offset <= offset, f"{label} lacks offset {offset} at the end"
                            offset = header.next_offset
                    offset = headers[-1].next_offset if headers else log.log_end_offset
        self._checked_to.clear()
        self.check_logs()

    def committed_end(self, partition: Partition) -> int:
        """Return the highest high watermark that any replica of this partition has had."""
        return self._committed.get(partition.identity, (0, 0))[0]

    def is_checked(self, broker: Broker, replica: Partition) -> bool:
        """Return whether a replica must be intact and keep what it has committed."""
        if self._damaged_replicas and any(
            (broker.node_id, folder) in self._damaged_replicas for folder in (replica.log.folder, ALL_REPLICAS)
        ):
            return False
        return replica.offline is None and replica.log.state.offline is None and replica.log.config.flush == "sync"

    def readable_brokers(self) -> list[Broker]:
        """Return the brokers that were never damaged as a whole, and that have no damaged replica now."""
        nodes = {node for node, _ in self._damaged_replicas}
        return [broker for broker in self.never_damaged_brokers() if broker.node_id not in nodes]

    def _check_stray_logs(self, broker: Broker) -> None:
        """Check that ordinary failovers leave no stray log. Raises AssertionError."""
        strays = broker.replicas.stray_logs.known
        had_damage = self._ever_damaged or any(node == broker.node_id for node, _ in self._ever_damaged_replicas)
        if had_damage or broker.image.unclean_elections or broker.driver.node.membership.recoveries:
            return
        for stray in strays:
            state = broker.image.partition(UUID(stray.identity.topic_id), stray.identity.partition)
            if stray.truncated and state and (state.unclean_epoch or len(state.replicas) == 1):
                self._expected_strays.add(stray.folder)
            assert stray.folder in self._expected_strays, f"node {broker.node_id} has the stray log {stray}"

    def _check_served(self, broker: Broker) -> None:
        """A role is served only while the newest image gives it to this node, in that epoch. Raises AssertionError."""
        for identity, partition in broker.replicas.partitions.items():
            if isinstance(partition.role, LeaderState):
                state = broker.image.partition(*identity)
                named = (state.leader, state.leader_epoch) if state is not None else None
                assert named == (broker.node_id, partition.leader_epoch), (
                    f"node {broker.node_id} serves {partition.name} as its leader of epoch {partition.leader_epoch}; "
                    f"its metadata names {named}"
                )

    def _check_replica(self, broker: Broker, partition: Partition) -> None:
        log, committed = partition.log, partition.high_watermark
        label = f"{partition.name} on node {broker.node_id}"
        assert log.local_start_offset <= committed <= log.log_end_offset, (
            f"{label}: high watermark {committed} is outside its log {log!r} (I6)"
        )
        offset = max(log.local_start_offset, min(self._checked_to.get(partition, 0), committed))
        # Each replica compacts on its own, which rewrites batches.
        while offset < committed and not log.config.compacts:
            try:
                batches = log.read(offset, 1 << 20, end_offset=committed, reads=BLOCKING)
            except LogDamagedError as error:
                if broker.node_id not in self._ever_damaged:
                    raise AssertionError(f"{label}: its log is damaged without a fault: {error}") from error
                # The node refuses to serve what a fault has destroyed, as it should.
                offset = committed
                break
            if not len(batches):
                break
            if broker.node_id in self._ever_damaged:
                _check_checksums(label, batches)
            for _, header in iter_headers(batches):
                epoch_crc = (header.partition_leader_epoch, header.crc)
                key = (partition.identity, header.base_offset)
                known = self._batches.setdefault(key, epoch_crc)
                assert known == epoch_crc, (
                    f"{label}: at {header.base_offset} is (epoch, CRC) {epoch_crc}, committed was {known}"
                )
                assert log.state.epochs.epoch_at(header.last_offset) == epoch_crc[0], (
                    f"{label}: the leader epochs do not list epoch {epoch_crc[0]} for offset {header.last_offset} (I1)"
                )
                offset = header.last_offset + 1
        self._checked_to[partition] = offset

    def _check_leader(self, broker: Broker, partition: Partition, intact: list[Broker]) -> None:
        state = partition.role
        if not isinstance(state, LeaderState):
            return
        key = (partition.identity, state.leader_epoch)
        first_leader = self._leaders.setdefault(key, broker.node_id)
        assert first_leader == broker.node_id, (
            f"nodes {first_leader} and {broker.node_id} both led {partition.name} in epoch {state.leader_epoch}"
        )
        self._check_durable(partition, state, intact)

    def _check_durable(self, partition: Partition, state: LeaderState, intact: list[Broker]) -> None:
        """Check that committed records are fsynced on `min.insync.replicas` nodes (S5), if all nodes are up."""
        holders = [
            max(replica.log.state.flush_state.synced_offset, self._restored_end(replica))
            for broker in intact
            if broker.node_id in state.replicas
            and (replica := broker.replicas.partitions.get(partition.identity)) is not None
            and (broker.node_id, replica.log.folder) not in self._damaged_replicas
        ]
        # A higher setting does not apply to earlier commits.
        needed = min(state.effective_min_isr, self._lowest_min_isr.get(partition.identity, len(state.replicas)))
        self._lowest_min_isr[partition.identity] = needed
        if len(holders) == len(state.replicas):
            safe = sorted(holders, reverse=True)[needed - 1]
            assert state.high_watermark <= safe, (
                f"{partition.name}: {state.high_watermark} is committed, {needed} disks hold {safe}"
            )


def _check_checksums(label: str, batches: memoryview) -> None:
    try:
        list(iter_validated(batches))
    except OttlaError as error:
        raise AssertionError(f"{label}: its log returns damaged bytes (S3): {error}") from error
