"""Metadata records: the content of the quorum's log, from which images are built.

A batch is msgpack of `[metadata level, [record, ...]]`. Within a level the format only grows: unknown fields are
ignored and missing ones get their defaults, so that neighbouring releases can read each other's records. A new *kind*
of record needs a new level, because a reader that skipped it would have a different image; hence an unknown tag is an
error.
"""

from collections.abc import Sequence
from contextlib import suppress
from enum import IntEnum
from typing import NamedTuple
from uuid import UUID

import msgspec
from msgspec import Struct

from ottla.common.secret import HIDDEN
from ottla.kraft.metadata.acls import Acl
from ottla.kraft.metadata.errors import UnreadableMetadataError
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism
from ottla.migrations.metadata_log import with_chain_offsets

MIN_METADATA_LEVEL = 8
"""The lowest level at which a broker of this release runs. A cluster that is stored at a lower one is raised first."""
LATEST_METADATA_LEVEL = 9

NO_LEADER = -1
NIL_ID = UUID(int=0)


class BrokerEndpoint(NamedTuple):
    """The advertised address of a listener."""

    host: str
    port: int


class TermStart(NamedTuple):
    """The first entry of a term of the metadata log, with the random id that the term's leader has written into it."""

    term_id: bytes
    offset: int


class CoordinatorEpoch(NamedTuple):
    """Identifies the time in which one broker process leads one partition of `__consumer_offsets`."""

    node_id: int
    broker_epoch: int
    offsets_partition: int
    leader_epoch: int


class ResourceType(IntEnum):
    """The kind of resource that a configuration value belongs to (numbers of ottla.v1.ResourceType where it
    has them).
    """

    TOPIC = 1
    BROKER = 2
    CLIENT_METRICS = 3
    GROUP = 4


class ConfigResource(NamedTuple):
    """A resource with settings: a topic, a group or a subscription by name, or a broker by its node id in digits.
    BROKER with an empty name means all brokers.
    """

    type: ResourceType
    name: str


class QuotaPart(NamedTuple):
    """One part of a quota's entity."""

    kind: str
    """`user`, `client-id` or `ip`."""
    name: str | None
    """None means all that have no quota of their own."""


QuotaEntity = tuple[QuotaPart, ...]
"""The entity of a quota, with its parts in the order of their kinds."""

CLUSTER = ConfigResource(ResourceType.BROKER, "")


class _Record(Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="kind"):
    """The base of all records: immutable, tagged by kind; absent fields have their defaults."""


class FeatureLevel(_Record, frozen=True, tag="level"):
    """The cluster uses this metadata level from here on."""

    metadata_level: int


class ClusterId(_Record, frozen=True, tag="cluster"):
    """The cluster's permanent id, chosen at its first election."""

    cluster_id: str
    term_starts: tuple[TermStart, ...] = ()
    """The first entries of the last terms. Only snapshots have them: in a log, each entry has its term."""


class RegisterBroker(_Record, frozen=True, tag="register_broker"):
    """A new incarnation of a broker, or the same one with changed properties."""

    node_id: int
    broker_epoch: int
    """The log offset of this incarnation's first registration."""
    incarnation: UUID
    listeners: dict[str, BrokerEndpoint]
    rack: str = ""
    fenced: bool = True
    shutdown_offset: int = -1
    directory_id: UUID = NIL_ID
    """Identifies the data directory. If it has changed, the broker has lost the records that it had acknowledged."""
    min_metadata_level: int = 1
    max_metadata_level: int = 1
    directory_starts: int = 0
    """How often a node has started on that directory, 0 if unknown. If it has not grown, this is an older copy."""
    version: str = ""
    """The broker's release of Ottla, empty if unknown."""
    host: str = ""
    """Its `broker.host`, empty if it has none."""


class UnregisterBroker(_Record, frozen=True, tag="unregister_broker"):
    """A broker was removed permanently."""

    node_id: int
    broker_epoch: int


class BrokerChange(_Record, frozen=True, tag="broker_change"):
    """A broker was fenced or unfenced, or began its controlled shutdown. None: unchanged."""

    node_id: int
    broker_epoch: int
    fenced: bool | None = None
    shutdown_offset: int | None = None
    """The metadata offset that all brokers must apply before this one may stop."""


class Topic(_Record, frozen=True, tag="topic"):
    """A topic was created; its partitions follow in the same batch."""

    name: str
    topic_id: UUID


class TopicGrowth(_Record, frozen=True, tag="topic_growth"):
    """A topic has gained partitions for the first time, so its keys may have moved. Levels below 7 lack this record."""

    topic_id: UUID
    original_partitions: int


class RemoveTopic(_Record, frozen=True, tag="remove_topic"):
    """A topic was deleted with its partitions and its configuration."""

    topic_id: UUID


class RetryLogClosure(_Record, frozen=True, tag="retry_log_closure"):
    """A group's coordinator has closed a retry log in order to delete it, or has opened it again."""

    topic_id: UUID
    version: int
    """Counts these records of the topic."""
    closed_by: CoordinatorEpoch | None = None
    """The log refuses appends while this epoch lasts, so a coordinator that fails leaves no log closed."""


class PartitionRecord(_Record, frozen=True, tag="partition"):
    """A partition's whole state."""

    topic_id: UUID
    partition: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    elr: tuple[int, ...] = ()
    """The replicas outside the ISR that have everything below the high watermark (KIP-966)."""
    last_known_elr: tuple[int, ...] = ()
    """The replicas that probably have the most records, best first: those that once were in the ELR but may have lost
    some; or, if these have lost all, other replicas.
    """
    leader: int = NO_LEADER
    leader_epoch: int = 0
    partition_epoch: int = 0
    adding: tuple[int, ...] = ()
    removing: tuple[int, ...] = ()
    unclean_epoch: int = 0
    """The leader epoch of the last unclean or unconfirmed election, or recovery of the quorum; 0 if there was none. The
    leader may lack acknowledged records of earlier epochs.
    """
    elr_epochs: tuple[tuple[int, int], ...] = ()
    """The node id of each ELR member, and the broker epoch in which it left the ISR. A member with another epoch has
    restarted, and may have lost records without knowing. So does one without an entry, as in older records.
    """


class PartitionChange(_Record, frozen=True, tag="partition_change"):
    """A change of a partition. A field that is None stays unchanged."""

    topic_id: UUID
    partition: int
    partition_epoch: int
    """Always the previous one plus one."""
    replicas: tuple[int, ...] | None = None
    isr: tuple[int, ...] | None = None
    elr: tuple[int, ...] | None = None
    last_known_elr: tuple[int, ...] | None = None
    leader: int | None = None
    leader_epoch: int | None = None
    adding: tuple[int, ...] | None = None
    removing: tuple[int, ...] | None = None
    unclean: bool = False
    """Whether the new leader may lack acknowledged records. The image counts these elections."""
    unclean_epoch: int | None = None
    elr_epochs: tuple[tuple[int, int], ...] | None = None


class Config(_Record, frozen=True, tag="config"):
    """A configuration value was set, or removed with None. Values are stored as the text that was given."""

    resource_type: ResourceType
    name: str
    key: str
    value: str | None = None


class ProducerIds(_Record, frozen=True, tag="producer_ids"):
    """Producer ids below next_id are allocated; this broker got the last block."""

    next_id: int
    broker: int = -1
    broker_epoch: int = -1


class ClientQuota(_Record, frozen=True, tag="client_quota"):
    """A quota was set to a rate in the unit of its key, or removed with None."""

    entity: QuotaEntity
    key: str
    rate: float | None = None


class UncleanElections(_Record, frozen=True, tag="unclean_elections"):
    """The number of unclean elections so far. Only snapshots have it: a log has the elections themselves."""

    count: int


class AccessControlEntry(_Record, frozen=True, tag="access_control_entry"):
    """An ACL was created."""

    acl: Acl


class RemoveAccessControlEntry(_Record, frozen=True, tag="remove_access_control_entry"):
    """An ACL was deleted."""

    acl: Acl


class UserScramCredential(_Record, frozen=True, tag="user_scram_credential"):
    """A user's credential for one mechanism was set or replaced."""

    user: str
    mechanism: ScramMechanism
    credential: ScramCredential


class RemoveUserScramCredential(_Record, frozen=True, tag="remove_user_scram_credential"):
    """A user's credential for one mechanism was deleted."""

    user: str
    mechanism: ScramMechanism


class DecoyKey(_Record, frozen=True, tag="decoy_key"):
    """A random secret from which all nodes derive the same salt for an unknown user, so that a login does not show
    which users exist. It is written with the cluster's first credential and never changes.
    """

    key: bytes

    def __repr__(self) -> str:
        return f"DecoyKey(key={HIDDEN})"


class ReplicationChosen(_Record, frozen=True, tag="replication_chosen"):
    """The cluster has had three voters, and has got the replication defaults for them. It needs level 9."""


class GroupPause(NamedTuple):
    """Who has paused a group. Times are the cluster's, in milliseconds since the Unix epoch."""

    principal: str
    since_ms: int
    until_ms: int | None = None

    def holds(self, now_ms: int) -> bool:
        """Return whether the pause has not ended by itself."""
        return self.until_ms is None or now_ms < self.until_ms


class PartitionEnd(NamedTuple):
    """The end of a partition when a purge was counted, with the leader epoch from before that."""

    topic_id: UUID
    partition: int
    offset: int
    leader_epoch: int


class GroupControl(_Record, frozen=True, tag="group_control"):
    """The whole pause and purge of a group. A record with neither removes them. It needs level 9."""

    group: str
    pause: GroupPause | None = None
    purged: tuple[PartitionEnd, ...] = ()
    """The ends of the purged partitions and of their retry logs, sorted."""


class RemoteLogRecord(_Record, frozen=True, tag="remote_log"):
    """The records of a partition in object stores have changed."""

    topic_id: UUID
    partition: int
    log: RemoteLog


class LastRestorePoint(_Record, frozen=True, tag="restore_point"):
    """A restore point was written to `url`."""

    url: str = ""
    time_ms: int = 0
    sources: tuple[str, ...] = ()
    """The stores of other objects that it needs."""
    sequence: int = 0
    incomplete: str = ""
    """Names its partitions that are missing or older."""
    complete_ms: int = 0
    """The time of the newest restore point without such partitions, or else of the first one."""
    is_damaged: bool = False
    """Whether it may need an object that is lost."""
    loss_reports: int = 0
    """Counts the cluster's reports of lost objects."""
    listed_ms: int = 0
    """When the last listing of the whole store began; 0 if there was none."""
    listed_reports: int = 0
    """The value of `loss_reports` then."""

    def is_listed(self, now_ms: int, within_ms: int) -> bool:
        """Return whether the store was listed recently, and after the last sign of a loss."""
        return (
            self.listed_reports == self.loss_reports
            and self.listed_ms > 0
            and abs(now_ms - self.listed_ms) <= within_ms
        )


class RestoreState(_Record, frozen=True, tag="restore"):
    """The cluster is restored from the restore point with this key."""

    key: str = ""
    completed_ms: int = 0
    ends: tuple[tuple[str, int, int], ...] = ()
    """Topic, partition and end offset of each partition that is missing or older in the restore point."""
    keep_in_store: bool = False

    @property
    def is_complete(self) -> bool:
        """Whether the cluster has all topics of the restore point."""
        return self.completed_ms > 0


Record = (
    FeatureLevel
    | ClusterId
    | RegisterBroker
    | UnregisterBroker
    | BrokerChange
    | Topic
    | TopicGrowth
    | RemoveTopic
    | RetryLogClosure
    | PartitionRecord
    | PartitionChange
    | Config
    | ProducerIds
    | ClientQuota
    | UncleanElections
    | AccessControlEntry
    | RemoveAccessControlEntry
    | UserScramCredential
    | RemoveUserScramCredential
    | DecoyKey
    | RemoteLogRecord
    | LastRestorePoint
    | RestoreState
    | ReplicationChosen
    | GroupControl
)

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(tuple[int, list[Record]])
_raw_decoder = msgspec.msgpack.Decoder(tuple[int, list[msgspec.Raw]])
_record_decoder: msgspec.msgpack.Decoder[Record] = msgspec.msgpack.Decoder(Record)


def encode(records: Sequence[Record], level: int = LATEST_METADATA_LEVEL) -> bytes:
    """Encode one batch of records at a metadata level; 0: no level is set yet.

    The level is below MIN_METADATA_LEVEL in a snapshot that a node takes while it replays an old log.
    """
    level = level or MIN_METADATA_LEVEL
    assert 0 < level <= LATEST_METADATA_LEVEL, level
    return _encoder.encode((level, records))


def decode(data: bytes | bytearray | memoryview) -> list[Record]:
    """Decode one batch. Raises UnreadableMetadataError naming the record, the level and the remedy."""
    try:
        return _decoder.decode(data)[1]
    except msgspec.MsgspecError as error:
        with suppress(msgspec.MsgspecError):
            return _decoder.decode(with_chain_offsets(data))[1]
        raise _explain(data, error) from error


def _explain(data: bytes | bytearray | memoryview, error: Exception) -> UnreadableMetadataError:
    """Return an error that names the unreadable record of the batch, if there is one."""
    try:
        level, raws = _raw_decoder.decode(data)
    except msgspec.MsgspecError:
        return UnreadableMetadataError(
            f"{len(data)} bytes of metadata are not a batch of records ({error}): the log or snapshot is damaged; "
            "remove this node from the quorum, move its metadata directory away and add it again"
        )
    for number, raw in enumerate(raws):
        try:
            _record_decoder.decode(raw)
        except msgspec.MsgspecError as record_error:
            return UnreadableMetadataError(
                f"record {number} of a metadata batch of level {level} cannot be read ({record_error}); this release "
                f"supports the levels {MIN_METADATA_LEVEL} to {LATEST_METADATA_LEVEL}: run a release that supports "
                f"level {level}"
            )
    return UnreadableMetadataError(f"a metadata batch of level {level} cannot be read: {error}")
