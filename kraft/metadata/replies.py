"""The replies of the active controller. A reply is sent once its records are committed.

`Refused` is the reply to a request that failed as a whole (the controller raised an error); entries of bulk replies
have their own `refusal`, None on success.
"""

from collections.abc import Mapping
from uuid import UUID

from msgspec import Struct

from ottla.kraft.metadata.degradation import HEALTHY, Health
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.records import NIL_ID, NO_LEADER


class _Reply(Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="reply"):
    """The base of all replies."""


class Refused(_Reply, frozen=True, tag="refused"):
    """The request as a whole was refused."""

    refusal: Refusal


class Done(_Reply, frozen=True, tag="done"):
    """The request succeeded, without further data."""


class BrokerRegistered(_Reply, frozen=True, tag="registered"):
    """Reply to RegisterBrokerRequest."""

    broker_epoch: int
    """Identifies this incarnation in every later request. The broker begins fenced: it sends heartbeats until it has
    applied the metadata up to this offset.
    """
    cluster_id: str


class HeartbeatReply(_Reply, frozen=True, tag="heartbeat"):
    """Reply to BrokerHeartbeat."""

    fenced: bool
    caught_up: bool
    in_controlled_shutdown: bool = False
    may_stop: bool = False
    """Whether its leaderships have moved and the other brokers know it, so that the process may end."""
    median_ms: int = -1
    """This and the next two fields are those of `broker_clocks.Comparison`."""
    clocks_off_ms: Mapping[int, int] = {}
    alone: bool = False
    full: tuple[int, ...] = ()
    """The brokers whose disks accept no records."""
    stop_obstacle: str = ""
    """What a broker that asks to stop must wait for."""
    health: Health = HEALTHY
    """The degraded brokers and links, including the brokers in `full`."""


class StopChecked(_Reply, frozen=True, tag="stop_checked"):
    """Reply to CheckSafeToStop."""

    obstacle: str = ""
    """What the node would wait for; empty if it could stop."""


class CreatedTopic(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One topic of TopicsCreated."""

    name: str
    topic_id: UUID = NIL_ID
    partitions: int = 0
    replication_factor: int = 0
    refusal: Refusal | None = None


class TopicsCreated(_Reply, frozen=True, tag="topics_created"):
    """Reply to CreateTopics."""

    topics: tuple[CreatedTopic, ...]


class DeletedTopic(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One topic of TopicsDeleted."""

    name: str
    topic_id: UUID = NIL_ID
    refusal: Refusal | None = None


class TopicsDeleted(_Reply, frozen=True, tag="topics_deleted"):
    """Reply to DeleteTopics."""

    topics: tuple[DeletedTopic, ...]


class AlteredConfig(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One resource of ConfigsAltered."""

    refusal: Refusal | None = None


class ConfigsAltered(_Reply, frozen=True, tag="configs_altered"):
    """Reply to AlterConfigs."""

    changes: tuple[AlteredConfig, ...]


class AlteredQuota(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One entity of ClientQuotasAltered."""

    refusal: Refusal | None = None


class ClientQuotasAltered(_Reply, frozen=True, tag="client_quotas_altered"):
    """Reply to AlterClientQuotas."""

    entries: tuple[AlteredQuota, ...]


class AlteredUser(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One user of ScramCredentialsAltered."""

    user: str
    refusal: Refusal | None = None


class ScramCredentialsAltered(_Reply, frozen=True, tag="scram_credentials_altered"):
    """Reply to AlterUserScramCredentials."""

    users: tuple[AlteredUser, ...]


class AlteredPartition(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One proposal of PartitionsAltered, with the present state of the partition.

    A leader takes its new ISR from the metadata log, not from here: only the log orders it relative to changes of
    `min.insync.replicas`, on which the meaning of a small ISR depends (KIP-966). This reply says whether to wait for
    the log or to propose again.
    """

    topic_id: UUID
    partition: int
    leader: int = NO_LEADER
    leader_epoch: int = -1
    partition_epoch: int = -1
    isr: tuple[int, ...] = ()
    refusal: Refusal | None = None


class PartitionsAltered(_Reply, frozen=True, tag="partitions_altered"):
    """Reply to AlterPartition."""

    partitions: tuple[AlteredPartition, ...]


class ElectedLeader(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One partition of LeadersElected."""

    topic: str
    partition: int
    leader: int = NO_LEADER
    refusal: Refusal | None = None


class LeadersElected(_Reply, frozen=True, tag="leaders_elected"):
    """Reply to ElectLeaders."""

    partitions: tuple[ElectedLeader, ...]


class AlteredReassignment(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One partition of ReassignmentsAltered."""

    topic: str
    partition: int
    refusal: Refusal | None = None


class ReassignmentsAltered(_Reply, frozen=True, tag="reassignments_altered"):
    """Reply to AlterPartitionReassignments."""

    partitions: tuple[AlteredReassignment, ...]


class ProducerIdBlock(_Reply, frozen=True, tag="producer_ids"):
    """Reply to AllocateProducerIds: the ids from first_id to first_id + count - 1, which are never allocated again."""

    first_id: int
    count: int


class MetadataLevelUpdated(_Reply, frozen=True, tag="metadata_level"):
    """Reply to UpdateMetadataLevel."""

    level: int


class LeadersRebalanced(_Reply, frozen=True, tag="rebalanced"):
    """Reply to requests that move leaderships a few at a time."""

    moved: int
    more: bool = False
    """Whether there are others to move."""


class LogsDiscarded(_Reply, frozen=True, tag="logs_discarded"):
    """Reply to DiscardLogs: the topic ids and numbers of the partitions that no longer count on the broker."""

    partitions: tuple[tuple[UUID, int], ...] = ()


class Restored(_Reply, frozen=True, tag="restored"):
    """Reply to RestoreMetadata."""

    notes: tuple[str, ...] = ()
    """How the result differs from the source."""
    more: bool = False
    """Whether the request must be sent again to restore the remaining topics."""


Reply = (
    Refused
    | Done
    | BrokerRegistered
    | HeartbeatReply
    | TopicsCreated
    | TopicsDeleted
    | ConfigsAltered
    | ClientQuotasAltered
    | ScramCredentialsAltered
    | PartitionsAltered
    | LeadersElected
    | ReassignmentsAltered
    | ProducerIdBlock
    | MetadataLevelUpdated
    | LeadersRebalanced
    | LogsDiscarded
    | StopChecked
    | Restored
)
