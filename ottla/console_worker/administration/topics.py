"""Creates, configures, truncates and deletes topics."""

from typing import Annotated

from msgspec import Meta, Struct, field

from ottla.client.admin import Admin
from ottla.client.errors import KeysWouldMoveError, raise_error
from ottla.client.maintenance.deleting_settings import deleting_changes
from ottla.client.maintenance.trimming import trim_topic
from ottla.client.offsets import OffsetSpec
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import ChangeResult, Int32, Int64, NamedTopic
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import admin_pb2

SETTINGS_MAX = 100
_Count = Annotated[int, Meta(ge=1, le=2**15 - 1)]
_Settings = Annotated[dict[str, str], Meta(max_length=SETTINGS_MAX)]


class TopicCreation(NamedTopic, frozen=True):
    """A new topic. A number that is left out is the cluster's default."""

    partitions: Annotated[int, Meta(ge=1, le=2**31 - 1)] | None = None
    replication_factor: _Count | None = None
    settings: _Settings = field(default_factory=dict)


class PartitionIncrease(NamedTopic, frozen=True):
    """The number of partitions that a topic shall have. A topic that has records needs `move_keys`."""

    total: Int32
    move_keys: bool = False


class TopicTruncation(NamedTopic, frozen=True):
    """The records to delete: those before a time, those before an offset, or `everything`. partition None: in all.

    A time stands for the offset of each partition's first record from then on: older ones behind that record stay.
    """

    partition: Int32 | None = None
    before_ms: Int64 | None = None
    before_offset: Int64 | None = None
    everything: bool = False


class TruncationResult(ChangeResult, frozen=True):
    """changed: the partitions that have lost records. deleted_records: counted by offsets, as a topic's records are."""

    deleted_records: int = 0


class TopicSettingChanges(NamedTopic, frozen=True):
    """Values to set, and settings that shall get the value of the next source. dry_run: change nothing."""

    set: _Settings = field(default_factory=dict)
    reset: Annotated[list[str], Meta(max_length=SETTINGS_MAX)] = field(default_factory=list)
    dry_run: bool = False


class SettingsResult(ChangeResult, frozen=True):
    """deleting: those changes of a dry run that can delete records, in words."""

    deleting: list[str] = field(default_factory=list)


class TopicSetting(Struct, frozen=True):
    """One setting. source: topic, broker, cluster, static or default. inherited: the value after a reset."""

    name: str
    value: str
    source: str
    description: str
    read_only: bool
    inherited: str | None


class TopicSettingList(Struct, frozen=True):
    """All settings of a topic, by name."""

    settings: list[TopicSetting]


class TopicOperations:
    """The operations that change a topic."""

    def __init__(self, bootstrap: BootstrapOrConfig) -> None:
        self._bootstrap = bootstrap

    @route("POST", "/topics")
    async def create_topic(self, _caller: Caller, request: TopicCreation) -> ChangeResult:
        """Create a topic."""
        async with Admin(self._bootstrap) as admin:
            await admin.create_topic(
                request.topic,
                partitions=request.partitions or -1,
                replication_factor=request.replication_factor or -1,
                configs=request.settings,
            )
        return ChangeResult()

    @route("DELETE", "/topics/{topic}")
    async def delete_topic(self, _caller: Caller, request: NamedTopic) -> ChangeResult:
        """Permanently delete a topic and its records."""
        async with Admin(self._bootstrap) as admin:
            await admin.delete_topic(request.topic)
        return ChangeResult()

    @route("POST", "/topics/{topic}/partitions")
    async def add_partitions(self, _caller: Caller, request: PartitionIncrease) -> ChangeResult:
        """Increase the number of partitions."""
        async with Admin(self._bootstrap) as admin:
            try:
                await admin.create_partitions(request.topic, request.total, move_keys=request.move_keys)
            except KeysWouldMoveError:
                raise KeysWouldMoveError(
                    f"topic {request.topic} has records, which stay where they are while most keys move to another "
                    "partition: confirm that with “Add and move keys”, or with move_keys in a request"
                ) from None
        return ChangeResult()

    @route("POST", "/topics/{topic}/truncate")
    async def truncate_topic(self, _caller: Caller, request: TopicTruncation) -> TruncationResult:
        """Permanently delete the oldest records."""
        if (request.before_ms is not None) + (request.before_offset is not None) + request.everything != 1:
            raise InvalidRequestError(
                f"to truncate {request.topic}, give exactly one of before_ms, before_offset and everything"
            )
        async with Admin(self._bootstrap) as admin:
            (topic,) = await admin.topics([request.topic])
            chosen = range(len(topic.partitions)) if request.partition is None else [request.partition]
            before = await admin.offsets({(topic.name, partition): OffsetSpec.EARLIEST for partition in chosen})
            results = await trim_topic(
                admin,
                request.topic,
                chosen,
                before_offset=-1 if request.before_offset is None else request.before_offset,
                before_ms=request.before_ms,
            )
        for result in results:
            raise_error(result)
        deleted = [max(each.log_start_offset - before[topic.name, each.partition].offset, 0) for each in results]
        return TruncationResult(sum(map(bool, deleted)), deleted_records=sum(deleted))

    @route("GET", "/topics/{topic}/settings")
    async def list_topic_settings(self, _caller: Caller, request: NamedTopic) -> TopicSettingList:
        """Return all settings of a topic with their values, sources and descriptions."""
        async with Admin(self._bootstrap) as admin:
            entries = await admin.topic_configs(request.topic)
        return TopicSettingList([_setting(entry) for entry in sorted(entries, key=lambda entry: entry.name)])

    @route("POST", "/topics/{topic}/settings")
    async def change_topic_settings(self, _caller: Caller, request: TopicSettingChanges) -> SettingsResult:
        """Set and reset settings of a topic, atomically."""
        resource = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_TOPIC, name=request.topic)
        async with Admin(self._bootstrap) as admin:
            await admin.alter_configs(resource, set_=request.set, unset=request.reset, validate_only=request.dry_run)
            if request.dry_run:
                return SettingsResult(0, deleting=await deleting_changes(admin, resource, request.set, request.reset))
        return SettingsResult(len(request.set) + len(request.reset))


def _setting(entry: admin_pb2.ConfigEntry) -> TopicSetting:
    source = admin_pb2.ConfigSource.Name(entry.source).removeprefix("CONFIG_SOURCE_").lower()
    inherited = next(
        (synonym.value for synonym in entry.synonyms if synonym.source != admin_pb2.CONFIG_SOURCE_TOPIC), None
    )
    return TopicSetting(entry.name, entry.value, source, entry.documentation, entry.read_only, inherited)
