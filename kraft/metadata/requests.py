"""The requests to the active controller.

A `ControllerRequest` comes from a broker, over the peer RPC. An `InternalRequest` comes from the controller's own I/O
layer, and is never accepted from the network. The docstring of each request names its reply, which is in `replies.py`.
"""

from collections.abc import Mapping
from itertools import pairwise
from typing import NamedTuple
from uuid import UUID

from msgspec import Struct

from ottla.kraft.metadata.acls import Acl
from ottla.kraft.metadata.degradation import Measurements
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import (
    LATEST_METADATA_LEVEL,
    NIL_ID,
    BrokerEndpoint,
    ConfigResource,
    CoordinatorEpoch,
    GroupPause,
    LastRestorePoint,
    PartitionEnd,
    QuotaEntity,
)
from ottla.kraft.metadata.remote_log import Loss, RemoteLog
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism


class _Request(Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="request"):
    """The base of all requests."""


class LostLog(Struct, frozen=True, array_like=True):
    """A replica that lacks committed records which it once had."""

    topic_id: UUID
    partition: int
    is_empty: bool = False
    """It has no records at all."""


class RegisterBrokerRequest(_Request, frozen=True, tag="register"):
    """Registers a broker process. Reply: BrokerRegistered."""

    node_id: int
    cluster_id: str
    """The cluster that its data directory belongs to; empty for a new directory."""
    incarnation: UUID
    """Random for each start of the process."""
    listeners: Mapping[str, BrokerEndpoint]
    min_metadata_level: int
    max_metadata_level: int
    rack: str = ""
    directory_id: UUID = NIL_ID
    """Random for each data directory."""
    clean_shutdown: bool = True
    """Whether the last process on this directory ended with everything flushed."""
    directory_starts: int = 0
    """How often a node has started on this directory, 0 if unknown."""
    version: str = ""
    """Its release of Ottla."""
    host: str = ""
    """Its `broker.host`."""
    lost_logs: tuple[LostLog, ...] = ()
    """The logs that were missing or too short when this process started."""
    unreadable_logs: tuple[str, ...] = ()
    """The logs that could not be opened, as `topic-partition`. The node cannot tell them from missing ones."""


class DiscardLogs(_Request, frozen=True, tag="discard_logs"):
    """Announces that a follower will discard some logs and copy them again. Reply: LogsDiscarded.

    The controller takes it out of their ISRs and eligible leader replicas (ELRs), so that no election counts on it.
    """

    node_id: int
    broker_epoch: int
    partitions: tuple[tuple[UUID, int, int], ...]
    """For each log: the topic id, the partition, and the partition epoch in which the follower has decided this."""


class BrokerHeartbeat(_Request, frozen=True, tag="heartbeat"):
    """Renews a broker's lease. Reply: HeartbeatReply."""

    node_id: int
    broker_epoch: int
    metadata_offset: int
    """The offset up to which it has applied the metadata."""
    wants_fence: bool = False
    wants_shutdown: bool = False
    full: bool = False
    """Whether its disk accepts no records."""
    wall_ms: int = -1
    """Its wall clock, in milliseconds since the epoch."""
    asks_to_stop: bool = False
    """The broker wants to stop as soon as that is safe. It continues to serve until a reply has no `stop_obstacle`."""
    measurements: Measurements = Measurements()
    is_intact: bool | None = None
    """Whether none of its replicas waits for a repair; None if the heartbeat does not say."""


class CheckSafeToStop(_Request, frozen=True, tag="check_safe_to_stop"):
    """Asks whether a node could stop now, and changes nothing. Reply: StopChecked."""

    node_id: int


class UnregisterBrokerRequest(_Request, frozen=True, tag="unregister"):
    """Removes a dead broker permanently; its records count as lost. Reply: Done."""

    node_id: int


class NewTopic(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A topic to create."""

    name: str
    partitions: int = -1
    """Here and in `replication_factor`, -1 and 0 stand for the cluster's default."""
    replication_factor: int = -1
    assignments: tuple[tuple[int, ...], ...] = ()
    """The replicas of each partition, as an alternative to these numbers."""
    configs: Mapping[str, str] = {}


class CreateTopics(_Request, frozen=True, tag="create_topics"):
    """Creates topics. Reply: TopicsCreated, with one entry per topic in order."""

    topics: tuple[NewTopic, ...]
    validate_only: bool = False


class DeleteTopics(_Request, frozen=True, tag="delete_topics"):
    """Deletes topics. Reply: TopicsDeleted, with one entry per name in order."""

    names: tuple[str, ...]


class _RetryLogRequest(_Request, frozen=True):
    """The base of the requests with which a group's coordinator changes a retry log, the topic of records to retry.

    The controller refuses one from a former coordinator, and if the log was closed or opened in the meantime.
    """

    name: str
    topic_id: UUID
    closure_version: int
    """How often the log was closed or opened again, as far as the sender knows."""
    coordinator: CoordinatorEpoch


class CloseRetryLog(_RetryLogRequest, frozen=True, tag="close_retry_log"):
    """Closes a retry log, so that it refuses appends, or opens it again. Reply: Done."""

    is_closed: bool


class DeleteRetryLog(_RetryLogRequest, frozen=True, tag="delete_retry_log"):
    """Deletes a retry log that the sender has closed. Reply: Done."""


class CreatePartitions(_Request, frozen=True, tag="create_partitions"):
    """Adds partitions to a topic. Reply: Done."""

    topic: str
    total_count: int
    """The number of partitions afterwards."""
    assignments: tuple[tuple[int, ...], ...] = ()
    """The replicas of the new partitions."""
    validate_only: bool = False


class ConfigChange(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Keys to set and to remove on one resource, atomically."""

    resource: ConfigResource
    set: Mapping[str, str] = {}
    unset: tuple[str, ...] = ()


class AlterConfigs(_Request, frozen=True, tag="alter_configs"):
    """Changes settings. Reply: ConfigsAltered, with one entry per change in order."""

    changes: tuple[ConfigChange, ...]
    validate_only: bool = False


class SetGroupPause(_Request, frozen=True, tag="set_group_pause"):
    """Pauses a group, or with None resumes it. Reply: Done."""

    group: str
    pause: GroupPause | None = None


class MarkPurged(_Request, frozen=True, tag="mark_purged"):
    """Has the owners of a group's partitions finish the jobs before these ends. Reply: Done."""

    group: str
    ends: tuple[PartitionEnd, ...]
    topics: tuple[str, ...]
    """The names of the purged topics, for the audit log."""


class ClearGroupControl(_Request, frozen=True, tag="clear_group_control"):
    """Forgets a purge in some partitions, or with None all that is stored for a group. Reply: Done."""

    group: str
    partitions: tuple[tuple[UUID, int], ...] | None = None


class QuotaAlteration(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An atomic change of the quotas of one entity."""

    entity: QuotaEntity
    ops: tuple[tuple[str, float | None], ...] = ()
    """Pairs of key and rate; None removes the quota."""


class AlterClientQuotas(_Request, frozen=True, tag="alter_client_quotas"):
    """Changes client quotas (KIP-546). Reply: ClientQuotasAltered, with one entry per alteration in order."""

    alterations: tuple[QuotaAlteration, ...]
    validate_only: bool = False


class CreateAcls(_Request, frozen=True, tag="create_acls"):
    """Creates ACLs atomically; those that exist stay. Reply: Done."""

    acls: tuple[Acl, ...]


class DeleteAcls(_Request, frozen=True, tag="delete_acls"):
    """Deletes ACLs atomically; unknown ones are ignored. Reply: Done."""

    acls: tuple[Acl, ...]


class ScramChange(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Sets or deletes a user's credential for one mechanism."""

    user: str
    """The name without `User:`."""
    mechanism: ScramMechanism
    credential: ScramCredential | None = None
    """None deletes it."""


class AlterUserScramCredentials(_Request, frozen=True, tag="alter_scram_credentials"):
    """Changes SCRAM credentials (KIP-554). Reply: ScramCredentialsAltered, with one entry per user."""

    changes: tuple[ScramChange, ...]
    only_first: bool = False
    """Change nothing, and reply without entries, if the cluster has ever had a credential. This creates the first
    administrator, who must not come back after being deleted.
    """


class IsrMember(Struct, frozen=True, array_like=True):
    """A proposed ISR member."""

    node_id: int
    broker_epoch: int = -1
    """The epoch of the process that the leader saw catch up (KIP-903). It may be -1 if the member is in the ISR."""


class IsrProposal(Struct, frozen=True, kw_only=True):
    """The ISR that a leader proposes, and the epochs that it is based on."""

    topic_id: UUID
    partition: int
    leader_epoch: int
    partition_epoch: int
    isr: tuple[IsrMember, ...]
    log_lost: bool = False
    """The leader cannot read its log, and requests another leader, if possible one of `isr`."""


class AlterPartition(_Request, frozen=True, tag="alter_partition"):
    """Proposes ISR changes of one leader (KIP-497). Reply: PartitionsAltered, with one entry per proposal in order."""

    node_id: int
    broker_epoch: int
    proposals: tuple[IsrProposal, ...]


class LogEnd(NamedTuple):
    """The end of a replica's log; the greater one is more complete."""

    epoch: int
    """The leader epoch of its last record."""
    offset: int


class ReplicaLog(Struct, frozen=True, omit_defaults=True):
    """What a replica reports about its log for an election."""

    end: LogEnd
    start_offset: int = 0
    epoch_ends: tuple[LogEnd, ...] = ()
    """Where the last few leader epochs before that of `end` have ended in this log."""
    is_damaged: bool = False
    """The replica knows of damage inside its log."""
    clean_stop_epoch: int = -1
    """The broker epoch of the node's previous process, if that stopped cleanly and the log still ended where it did."""

    def contains(self, other: ReplicaLog) -> bool:
        """Return whether this log is known to have every record of another one that was not deleted.

        Two logs that have the same offset from the same leader epoch are equal up to it (Raft paper, section 5.3).
        No checksum covers a batch's epoch, so that epoch must also begin at the same offset, where that is reported.
        """
        if other.end.offset <= self.start_offset:
            return True
        epoch = other.end.epoch
        end_of_epoch = dict((*self.epoch_ends, self.end))
        if end_of_epoch.get(epoch, -1) < other.end.offset:
            return False
        # An epoch begins where the one before it has ended, so the start of the oldest reported one is unknown.
        start_of_epoch = {later: end_of_epoch[earlier] for earlier, later in pairwise(end_of_epoch)}
        if epoch not in start_of_epoch:
            return True
        if other.epoch_ends:
            return start_of_epoch[epoch] == other.epoch_ends[-1].offset
        # The other log reports no earlier epoch, so all of its records must be from this one.
        return start_of_epoch[epoch] <= other.start_offset


class ComparedLogs(Struct, frozen=True):
    """What the replicas of a partition without a leader have reported about their logs, to elect the most complete.

    The reports hold only for `partition_epoch`.
    """

    topic_id: UUID
    partition: int
    partition_epoch: int
    logs: Mapping[int, ReplicaLog | None]
    """By node id; None for a log that is missing or cannot be opened."""
    broker_epochs: Mapping[int, int]
    """The processes that have answered, by node id."""
    silent: tuple[int, ...] = ()
    """The running replicas that have not answered."""


class ElectLeaders(_Request, frozen=True, tag="elect_leaders"):
    """Elects leaders now. Reply: LeadersElected."""

    unclean: bool = False
    """False elects the preferred replica; True elects the best log of the live replicas where there is no leader."""
    partitions: tuple[tuple[str, int], ...] = ()
    """Topic names and numbers. Empty means all; the reply then has only those that need an election."""
    compared: tuple[ComparedLogs, ...] = ()
    """The controller's node fills this in for an unclean election."""


class Reassignment(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """New replicas for one partition."""

    topic: str
    partition: int
    replicas: tuple[int, ...] = ()
    """The target replicas, preferred leader first. Empty cancels the present reassignment."""


class AlterPartitionReassignments(_Request, frozen=True, tag="reassign"):
    """Changes reassignments (KIP-455). Reply: ReassignmentsAltered, with one entry per reassignment in order."""

    reassignments: tuple[Reassignment, ...]


class AllocateProducerIds(_Request, frozen=True, tag="producer_ids"):
    """Allocates a block of producer ids to a broker. Reply: ProducerIdBlock."""

    node_id: int
    broker_epoch: int


class UpdateMetadataLevel(_Request, frozen=True, tag="metadata_level"):
    """Raises the metadata level permanently. Reply: MetadataLevelUpdated."""

    level: int
    findings: bytes = b""


class ReadIndex(_Request, frozen=True, tag="read_index"):
    """Gets the present offset of the cluster's metadata. Reply: Done.

    A node that has applied the reply's offset has everything that was committed at the time of the request (Raft paper,
    section 8, on read-only operations).
    """

    is_linearizable: bool = False
    """The controller first confirms its role with a majority. Otherwise one that was just replaced may still answer."""


class FenceBroker(_Request, frozen=True, tag="fence"):
    """Fences a broker incarnation whose lease has expired or whose process was found dead. Reply: LeadersRebalanced.

    The reply is the same if the broker was fenced already. If its `more` is set, some partitions were not updated yet:
    continue with SettleBroker.
    """

    node_id: int
    broker_epoch: int
    in_use: frozenset[tuple[UUID, int]] = frozenset()
    """Topic id and number of the partitions that get another leader before all others."""
    others: Mapping[int, int] = {}
    """Node ids and broker epochs of further brokers to fence in the same log entry."""


class SettleBroker(_Request, frozen=True, tag="settle"):
    """Continues to update ISRs and leaderships after a broker was fenced or unfenced. Reply: LeadersRebalanced."""

    node_id: int


class RebalanceLeaders(_Request, frozen=True, tag="rebalance"):
    """Returns leadership to preferred replicas, at most `max_changes` at a time. Reply: LeadersRebalanced."""

    brokers: tuple[int, ...]
    """The brokers that may get leaderships."""
    max_changes: int = 1000


class MoveLeadersOff(_Request, frozen=True, tag="spare"):
    """Moves leaderships from degraded brokers to healthy ones. Reply: LeadersRebalanced."""

    max_changes: int = 500
    """The most leaderships that one request moves."""


class RecoverPartitions(_Request, frozen=True, tag="recover_partitions"):
    """Elects the replicas with the most complete logs (KIP-966). Reply: LeadersElected, without skipped partitions."""

    partitions: tuple[ComparedLogs, ...]


class Bootstrap(_Request, frozen=True, tag="bootstrap"):
    """Gives a new cluster its id and level. Reply: Done, also if the cluster had them already."""

    cluster_id: str = ""
    """If it is empty, the controller draws a random id."""
    metadata_level: int = LATEST_METADATA_LEVEL
    voters: int = 1
    """How many voters the settings list."""


class ChooseReplication(_Request, frozen=True, tag="choose_replication"):
    """Gives a cluster that has grown to three voters the replication defaults for them. Reply: Done."""


class RemoteLogChange(Struct, frozen=True, array_like=True, tag="change"):
    """A leader changes its partition's remote log, which says what records are in object stores.

    It can raise the start offset, and replace the rest, for example after an upload. The controller ignores a change
    from another leader epoch than the present one.
    """

    topic_id: UUID
    partition: int
    leader_epoch: int
    start_offset: int
    successor: RemoteLog | None = None
    """The new remote log. It is ignored unless its version is the next after that of the present one."""
    known_losses: tuple[Loss, ...] = ()
    """The losses that the leader knew when it made the successor. Those that were reported since then are kept."""


class LossReport(Struct, frozen=True, array_like=True, tag="report"):
    """A node has found that objects of a partition are missing or damaged. It need not be the leader.

    The newest restore point then counts as damaged, too.
    """

    topic_id: UUID
    partition: int
    losses: tuple[Loss, ...]


class LossAcceptance(Struct, frozen=True, array_like=True, tag="acceptance"):
    """An operator accepts that records of a partition are gone from the store, so that it continues without them."""

    topic_id: UUID
    partition: int
    offsets: tuple[int, int] | None
    """The start and end offset of a confirmed loss, exactly as the remote log has them.

    None is for a partition whose leader still searches the store for uploads (`RemoteState.SEARCHING`). It ends the
    search, and gives up whatever was not found yet.
    """


class AlterRemoteLogs(_Request, frozen=True, tag="alter_remote_logs"):
    """Commits uploads, deletions and losses in object stores. Reply: Done.

    Outdated changes are skipped without an error, so the sender must look in the image to see which were applied.
    """

    changes: tuple[RemoteLogChange | LossReport | LossAcceptance, ...]


class CommitRestorePoint(_Request, frozen=True, tag="commit_restore_point"):
    """Records in the metadata that a restore point was written to the store. Reply: Done."""

    restore_point: LastRestorePoint


class RestoreMetadata(_Request, frozen=True, tag="restore"):
    """Restores the metadata of a whole cluster, or of one topic, from a restore point. Reply: Restored."""

    key: str
    """The key of the restore point."""
    saved: MetadataImage
    """The metadata in the restore point."""
    static: Mapping[str, str]
    """The broker settings of the node that has written the restore point."""
    now_ms: int
    topic: str = ""
    """The only topic to restore, under the name `new_name`. Empty for the whole cluster."""
    new_name: str = ""
    validate_only: bool = False
    incomplete: tuple[tuple[str, int], ...] = ()
    """Topic name and number of the partitions whose records are missing from the restore point, or older than it."""
    keep_in_store: bool = False
    """Leave the records in the store and serve them from there, except for topics that must be on the disks."""
    free_bytes: Mapping[int, int] = {}
    """The space for downloads, by node id. A node without an entry is not checked."""


ControllerRequest = (
    RegisterBrokerRequest
    | BrokerHeartbeat
    | DiscardLogs
    | UnregisterBrokerRequest
    | CreateTopics
    | DeleteTopics
    | CloseRetryLog
    | DeleteRetryLog
    | CreatePartitions
    | AlterConfigs
    | SetGroupPause
    | MarkPurged
    | ClearGroupControl
    | AlterClientQuotas
    | CreateAcls
    | DeleteAcls
    | AlterUserScramCredentials
    | AlterPartition
    | ElectLeaders
    | AlterPartitionReassignments
    | AllocateProducerIds
    | UpdateMetadataLevel
    | ReadIndex
    | CheckSafeToStop
    | AlterRemoteLogs
)
InternalRequest = (
    FenceBroker
    | SettleBroker
    | RebalanceLeaders
    | MoveLeadersOff
    | ChooseReplication
    | RecoverPartitions
    | Bootstrap
    | CommitRestorePoint
    | RestoreMetadata
)
Request = ControllerRequest | InternalRequest
