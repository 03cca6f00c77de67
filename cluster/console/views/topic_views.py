"""Answers the routes that show topics and their partitions."""

from collections.abc import Iterable, Sequence
from functools import partial

from msgspec import Struct

from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.console.views.caller_rights import CallerRights
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.group_responses import GroupLagDetail
from ottla.cluster.console.views.histories import RangeSeconds
from ottla.cluster.console.views.node_condition import node_conditions
from ottla.cluster.console.views.shared_results import SharedResults
from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.console.views.topic_responses import (
    NO_RATE,
    PartitionDetail,
    ReplicaProgress,
    TopicDetail,
    TopicHistory,
    TopicList,
    TopicReader,
    TopicRetention,
    TopicSummary,
)
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.cluster_facts import total_lag
from ottla.cluster.security.caller import Caller
from ottla.common.health_rules import out_of_sync
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.kraft.metadata.image import PartitionRegistration, TopicImage
from ottla.kraft.metadata.partition_change import effective_min_isr
from ottla.kraft.metadata.topic_names import is_internal
from ottla.storage.log_config import LogConfig


class TopicDetailRequest(Struct, frozen=True):
    """Names a topic."""

    topic: str


class TopicHistoryRequest(Struct, frozen=True):
    """Names a topic and the time to look back."""

    topic: str
    range_s: RangeSeconds = 0


class TopicViews:
    """Shows the topics that the caller may describe.

    The views use this node's newest metadata with reports that may be a second old, so that a change shows at once.
    """

    def __init__(self, sources: StateSources) -> None:
        self._sources = sources
        self._lists: SharedResults[TopicList] = SharedResults()

    @route("GET", "/topics")
    async def list_topics(self, caller: Caller, _request: NoParameters) -> TopicList:
        """List the topics with their sizes, rates and lags."""
        rights, state = self._sources.rights_of(caller), await self._current_state()
        version = (state.at_ms, state.image.offset)
        return await self._lists.get_result(rights.key, version, partial(self._list_topics, state, rights))

    @route("GET", "/topics/{topic}")
    async def show_topic(self, caller: Caller, request: TopicDetailRequest) -> TopicDetail:
        """Show a topic's partitions with all replicas, and the groups that read it."""
        state, topic = await self._find_topic(caller, request.topic)
        groups = await self._sources.groups.groups_of(state, self._sources.rights_of(caller))
        readers = (await _readers(group for group in groups.values() if topic.name in group.summary.topics)).get(
            topic.name, []
        )
        summary = await topic_summary(state, topic, readers)
        min_insync_replicas = self._sources.node.follower.min_insync_replicas(topic.name)
        retention = _retention(self._sources.node.follower.log_config(topic.name))
        return TopicDetail(
            summary=summary,
            min_insync_replicas=min_insync_replicas,
            min_insync_replicas_in_force=effective_min_isr(min_insync_replicas, summary.replication_factor),
            is_compacted=retention.compacts,
            retention=retention,
            partitions=[
                _partition(state, topic.name, *item) async for item in in_slices(sorted(topic.partitions.items()))
            ],
            groups=readers,
            brokers=sorted(state.image.brokers),
            conditions=node_conditions(state),
            missing_nodes=state.missing_nodes,
        )

    @route("GET", "/topics/{topic}/history")
    async def show_topic_history(self, caller: Caller, request: TopicHistoryRequest) -> TopicHistory:
        """Show a topic's rates and size over the last hour."""
        state, topic = await self._find_topic(caller, request.topic)
        return await self._sources.histories.topic_history(state, topic, request.range_s)

    async def _current_state(self) -> SurveyedCluster:
        state = await self._sources.survey.current_state()
        return state._replace(image=self._sources.node.metadata.image)

    async def _find_topic(self, caller: Caller, name: str) -> tuple[SurveyedCluster, TopicImage]:
        self._sources.rights_of(caller).require_topic(name)
        state = await self._current_state()
        topic = state.image.topic(name)
        if topic is None:
            raise UnknownTopicError(f"there is no topic {name!r}: `ottla topics list` shows all topics")
        return state, topic

    async def _list_topics(self, state: SurveyedCluster, rights: CallerRights) -> TopicList:
        readers = await _readers((await self._sources.groups.groups_of(state, rights)).values())
        topics = [
            await topic_summary(state, state.image.topics_by_name[name], readers.get(name, ()))
            async for name in in_slices(sorted(state.image.topics_by_name))
            if rights.sees_topic(name)
        ]
        return TopicList(topics, state.missing_nodes, _retention(self._sources.node.follower.log_config("")))


def _retention(log: LogConfig) -> TopicRetention:
    return TopicRetention(
        age_ms=log.retention_ms if log.deletes and log.retention_ms >= 0 else None,
        partition_bytes=log.retention_bytes if log.deletes and log.retention_bytes >= 0 else None,
        finished_ms=log.retention_finished_ms if log.expires_finished else None,
        compacts=log.compacts,
    )


async def _readers(groups: Iterable[GroupLagDetail]) -> dict[str, list[TopicReader]]:
    """Return the groups of each topic."""
    readers: dict[str, list[TopicReader]] = {}
    async for group in in_slices(groups):
        lags: dict[str, list[int | None]] = {topic: [None] * bool(count) for topic, count in group.uncommitted.items()}
        ages_s: dict[str, float] = {}
        async for partition in in_slices(group.partitions):
            lags.setdefault(partition.topic, []).append(partition.lag)
            if partition.lag_s is not None:
                ages_s[partition.topic] = max(ages_s.get(partition.topic, 0), partition.lag_s)
        for topic, parts in lags.items():
            reader = TopicReader(group.summary.group, group.summary.members, total_lag(parts), ages_s.get(topic))
            readers.setdefault(topic, []).append(reader)
    return readers


async def topic_summary(state: SurveyedCluster, topic: TopicImage, readers: Sequence[TopicReader]) -> TopicSummary:
    """Return the figures of a topic."""
    reports = {node_id: report for node_id, node in state.nodes.items() if (report := node.topics.get(topic.name))}
    size_bytes = records = under_replicated = offline = reassigning = reported = 0
    async for number, partition in in_slices(topic.partitions.items()):
        under_replicated += bool(out_of_sync(partition.isr, partition.replicas, partition.adding))
        offline += partition.leader < 0
        reassigning += partition.reassigning
        if partition.leader in reports and (leader := reports[partition.leader].replicas.get(number)):
            reported += 1
            size_bytes += leader.size_bytes
            records += max(leader.high_watermark - leader.log_start, 0)
    rates = [report.rates for report in reports.values()]
    # A sum without some partitions would look like the whole.
    is_whole = reported == len(topic.partitions)
    lag = max((reader.lag or 0 for reader in readers), default=0)
    has_all_groups = state.has_all_groups
    has_all_lags = has_all_groups and all(reader.lag is not None for reader in readers)
    return TopicSummary(
        name=topic.name,
        partitions=len(topic.partitions),
        replication_factor=len(topic.partitions[0].target_replicas) if topic.partitions else 0,
        internal=is_internal(topic.name),
        size_bytes=size_bytes if is_whole else None,
        records=records if is_whole else None,
        records_in_per_s=(round(sum(rate.records_in for rate in rates), 1) or NO_RATE) if is_whole else None,
        records_out_per_s=(round(sum(rate.records_out for rate in rates), 1) or NO_RATE) if is_whole else None,
        bytes_in_per_s=(round(sum(rate.bytes_in for rate in rates), 0) or NO_RATE) if is_whole else None,
        bytes_out_per_s=(round(sum(rate.bytes_out for rate in rates), 0) or NO_RATE) if is_whole else None,
        under_replicated=under_replicated,
        offline=offline,
        reassigning=reassigning,
        groups=len(readers) if has_all_groups else None,
        lag=lag if lag or has_all_lags else None,
        is_outdated=not state.has_controller,
    )


def _partition(state: SurveyedCluster, topic: str, number: int, partition: PartitionRegistration) -> PartitionDetail:
    leader, replicas = state.replica_on(partition.leader, topic, number), []
    for node_id in partition.replicas:
        replica = state.replica_on(node_id, topic, number)
        lag = leader.behind.get(node_id) if leader else None
        if lag is None and leader and replica:
            lag = max(leader.log_end - replica.log_end, 0)
        size_bytes, log_end = (replica.size_bytes, replica.log_end) if replica else (None, None)
        replicas.append(ReplicaProgress(node_id, node_id in partition.isr, size_bytes, log_end, lag))
    return PartitionDetail(
        partition=number,
        leader=partition.leader,
        leader_epoch=partition.leader_epoch,
        replicas=replicas,
        isr=list(partition.isr),
        adding=list(partition.adding),
        removing=list(partition.removing),
        log_start_offset=leader.log_start if leader else None,
        high_watermark=leader.high_watermark if leader else None,
        size_bytes=leader.size_bytes if leader else None,
    )
