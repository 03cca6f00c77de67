"""Finds the partitions that this broker serves to clients."""

from ottla.cluster.errors import (
    NotLeaderOrFollowerError,
    OffsetNotAvailableError,
    RetryLogClosedError,
    UnknownTopicOrPartitionError,
)
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.pending_logs import PendingLogs
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.common.wording import counted
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.group_commit import SyncRound


class ServedPartitions:
    """Finds the partitions that this broker may serve. All services use it, so that none serves a partition that
    another node leads.
    """

    def __init__(
        self,
        node_id: int,
        metadata: Metadata,
        lease: BrokerLease,
        replicas: ReplicaManager,
        pending_logs: PendingLogs,
        authorizer: Authorizer,
    ) -> None:
        self.pending_logs = pending_logs
        self._node_id = node_id
        self._metadata = metadata
        self._lease = lease
        self._replicas = replicas
        self._authorizer = authorizer

    @property
    def has_lease(self) -> bool:
        """Whether this broker may serve any partition now."""
        return self._lease.holds

    def request_flush(self, partition: Partition) -> SyncRound | None:
        """Make the appended records durable with the next group commit, and return it; None if they need none."""
        self._replicas.request_flush(partition)
        return self._replicas.group_commit.next_round if partition.log.needs_flush else None

    async def confirm_roles(self) -> None:
        """Wait until this broker knows of each leader that has replaced it before the call, or serves nothing."""
        await self._lease.confirm_roles()

    def find(self, caller: Caller, request: str, topic: str, index: int) -> Partition:
        """Return a partition for a client. Raises AuthorizationError first and then the errors of `serve`: a client
        without the right must not learn whether the topic exists.

        `request` names a row in the table of required rights. Long polls and streams come here for every read and
        write, so they always meet the newest ACLs.
        """
        self._authorizer.authorize(caller, request, TOPIC, topic)
        return self.serve(topic, index)

    def find_pending(self, caller: Caller, request: str, topic: str, index: int) -> TopicIdPartition | None:
        """Return the partition if this broker leads it and is still creating its log. A client without the right gets
        None: a wait would tell it that the topic exists.
        """
        if not self.pending_logs.identities:
            return None
        topic_image = self._metadata.image.topics_by_name.get(topic)
        if topic_image is None or (registration := topic_image.partitions.get(index)) is None:
            return None
        identity = TopicIdPartition(topic_image.topic_id, index)
        if registration.leader != self._node_id or identity not in self.pending_logs.identities:
            return None
        return identity if self._authorizer.allows(caller, request, TOPIC, topic) else None

    def require_in_sync(self, partition: Partition) -> None:
        """Raise NotLeaderOrFollowerError for a replica outside the ISR. A reader might wait for its records forever."""
        registration = self._metadata.image.partition(*partition.identity)
        if registration is not None and self._node_id not in registration.isr:
            raise NotLeaderOrFollowerError(
                f"node {self._node_id} is not in sync with {partition.name}: read from its leader",
                registration.leader,
                registration.leader_epoch,
            )

    def require_open(self, partition: Partition) -> None:
        """Raise RetryLogClosedError if records that are appended now could be deleted unread."""
        if self._metadata.image.is_closed(partition.identity.topic_id):
            raise RetryLogClosedError(
                f"the retry log {partition.topic} is being deleted, because its group no longer exists: start an app "
                "of the group, and try again"
            )

    def require_final_end(self, topic: str, index: int, closed_at: int) -> None:
        """Raise a retriable error unless the high watermark covers every append that a closed log may acknowledge.

        Args:
            closed_at: A metadata offset at which the log was closed. Later leaders have applied it, too.
        """
        partition = self.serve(topic, index)
        partition.require_leader()
        if self._metadata.image.offset < closed_at:
            raise OffsetNotAvailableError(f"node {self._node_id} does not know yet that {topic} is closed: try again")
        if partition.high_watermark < partition.log.log_end_offset:
            raise OffsetNotAvailableError(f"{partition.name} has records that are not committed yet: try again")

    def serve(self, topic: str, index: int) -> Partition:
        """Return a partition of this broker without authorization. Raises UnknownTopicOrPartitionError,
        NotLeaderOrFollowerError.
        """
        if not self._lease.holds:
            raise NotLeaderOrFollowerError(
                f"node {self._node_id} has an expired lease, so it cannot serve {topic}-{index} until it reaches the "
                "controller. If this persists, check that a majority of the voters are up: `ottla quorum describe`"
            )
        topic_image = self._metadata.image.topics_by_name.get(topic)
        if topic_image is None:
            raise UnknownTopicOrPartitionError(f"there is no topic {topic!r}")
        registration = topic_image.partitions.get(index)
        if registration is None:
            raise UnknownTopicOrPartitionError(
                f"{topic} has {counted(len(topic_image.partitions), 'partition')}, numbered from 0; there is no "
                f"partition {index}"
            )
        partition = self._replicas.partitions.get(TopicIdPartition(topic_image.topic_id, index))
        if partition is None or partition.offline is not None:
            raise NotLeaderOrFollowerError(
                f"node {self._node_id} has no usable replica of {topic}-{index}",
                registration.leader if registration.leader != self._node_id else -1,
                registration.leader_epoch,
            )
        if partition.remote.is_downloading:
            raise NotLeaderOrFollowerError(f"{partition.name} is being restored from a backup: try again")
        return partition
