"""Answers the routes of the console's first page, and the health that every page shows."""

import heapq
from collections import Counter
from functools import partial

from msgspec import Struct

from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.console.views.caller_rights import CallerRights
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.group_responses import GroupSummary
from ottla.cluster.console.views.histories import RangeSeconds
from ottla.cluster.console.views.node_condition import if_current, node_condition, node_conditions
from ottla.cluster.console.views.overview_responses import Overview, OverviewHistory, OverviewNode, OverviewTopic
from ottla.cluster.console.views.problems import (
    ClusterHealth,
    MetadataFacts,
    PartitionFaults,
    Problem,
    group_problems,
    health_of,
    held_records_problem,
    metadata_problems,
    most_serious_first,
    node_problems,
    replaceable_nodes,
    silent_node_problem,
)
from ottla.cluster.console.views.sample_joins import NodePoint
from ottla.cluster.console.views.shared_results import SharedResults
from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.degradation import Reason
from ottla.kraft.metadata.topic_names import is_internal

OVERVIEW = "/api/v1/overview"
PROBLEMS_MAX = 20
LISTED_MAX = 5


class OverviewHistoryRequest(Struct, frozen=True):
    """Names the time to look back."""

    range_s: RangeSeconds = 0


class OverviewViews:
    """Shows the health, the problems and the totals of the cluster."""

    def __init__(self, sources: StateSources) -> None:
        self._sources = sources
        self._overviews: SharedResults[Overview] = SharedResults()

    @route("GET", "/health")
    async def show_health(self, caller: Caller, _request: NoParameters) -> ClusterHealth:
        """Show the health of nodes and partitions, from this node's metadata. It needs no rights, and covers only
        what the caller may describe.
        """
        facts = await self._metadata_facts(self._sources.rights_of(caller))
        return health_of(facts.nodes, most_serious_first(list(metadata_problems(facts))))

    @route("GET", "/overview")
    async def show_overview(self, caller: Caller, _request: NoParameters) -> Overview:
        """Show the health, all problems with advice, and the present totals."""
        rights = self._sources.rights_of(caller)
        rights.require_cluster_right(OVERVIEW)
        state = await self._sources.survey.current_state()
        return await self._overviews.get_result(rights.key, state.at_ms, partial(self._overview, state, rights))

    @route("GET", "/history")
    async def show_history(self, caller: Caller, request: OverviewHistoryRequest) -> OverviewHistory:
        """Show throughput, ack latency, lag, connections and disk over the last hour."""
        rights, histories = self._sources.rights_of(caller), self._sources.histories
        rights.require_cluster_right(OVERVIEW)
        state = await self._sources.survey.current_state()
        totals = await histories.node_totals(state, request.range_s)
        groups = await histories.lag_history(state, await self._groups(state, rights), request.range_s)
        columns = dict(zip(NodePoint._fields, map(list, zip(*totals.points, strict=True)), strict=True))
        return OverviewHistory(totals.times_ms, **columns, groups=groups, missing_nodes=totals.missing_nodes)

    async def _groups(self, state: SurveyedCluster, rights: CallerRights) -> list[GroupSummary]:
        return [group.summary for group in (await self._sources.groups.groups_of(state, rights)).values()]

    async def _metadata_facts(self, rights: CallerRights) -> MetadataFacts:
        node, totals = self._sources.node, await self._sources.partitions.count_partitions()
        brokers, sees_cluster = node.metadata.image.brokers, rights.has_cluster_right(OVERVIEW)
        faults = [
            {topic: count async for topic, count in in_slices(by_topic.items()) if rights.sees_topic(topic)}
            for by_topic in totals.faults
        ]
        fenced = sorted(node_id for node_id, broker in brokers.items() if broker.fenced)
        if not node.lease.holds:
            # The metadata of a node without a lease does not show who has failed since.
            conditions = node_conditions(await self._sources.survey.current_state())
            fenced = sorted({*fenced, *(node_id for node_id in conditions if conditions[node_id] == "unreachable")})
        return MetadataFacts(
            nodes=len(brokers),
            unavailable=fenced,
            no_lease=not node.lease.holds,
            partitions=PartitionFaults(*faults),
            full_disks=sorted(node.lease.full_brokers) if sees_cluster else (),
            wrong_clocks=sorted(node_id for node_id, off_ms in node.clock.off_ms.items() if off_ms)
            if sees_cluster
            else (),
            is_backup_overdue=sees_cluster and node.object_storage.restore_point_age().is_overdue,
            degradations=[
                fault
                for fault in node.lease.health.degradations
                if sees_cluster and fault.reason is not Reason.DISK_FULL
            ],
            replaceable=replaceable_nodes(brokers, fenced, node.metadata.image.hosts(), max(totals.sizes, default=0)),
        )

    async def _problems(self, state: SurveyedCluster, rights: CallerRights) -> list[Problem]:
        facts = await self._metadata_facts(rights)
        problems = list(metadata_problems(facts))
        if not facts.no_lease:
            problems += [
                silent_node_problem(node_id) for node_id in state.missing_nodes if node_id not in facts.unavailable
            ]
        groups = await self._groups(state, rights)
        with_groups = {topic async for group in in_slices(groups) for topic in group.topics if not is_internal(topic)}
        held = Counter[str]()
        for node_id, report in state.nodes.items():
            held.update(report.held_records)
            without_retention = {
                name: sum(replica.size_bytes for replica in topic.replicas.values())
                async for name, topic in in_slices(report.topics.items())
                if topic.grows_without_limit and rights.sees_topic(name)
            }
            problems += node_problems(
                node_id, report.status, state.at_ms, facts.replaceable, without_retention, with_groups
            )
        async for topic, count in in_slices(sorted(held.items())):
            if rights.sees_topic(topic):
                problems.append(held_records_problem(topic, count))
        async for group in in_slices(groups):
            problems += group_problems(group)
        return most_serious_first(problems)

    async def _overview(self, state: SurveyedCluster, rights: CallerRights) -> Overview:
        node, image = self._sources.node, state.image
        now = await self._sources.histories.present_totals(state)
        problems, groups = await self._problems(state, rights), await self._groups(state, rights)
        led = (await self._sources.partitions.count_partitions()).led
        topics = [
            len(topic.partitions)
            async for topic in in_slices(image.topics_by_id.values())
            if rights.sees_topic(topic.name)
        ]
        has_all_lags = state.has_all_groups and not any(group.unknown_lags for group in groups)
        lag = sum(group.lag or 0 for group in groups)
        restore_point = node.object_storage.restore_point_age()
        return Overview(
            health=health_of(len(image.brokers), problems),
            problems=problems[:PROBLEMS_MAX],
            problems_left_out=len(problems[PROBLEMS_MAX:]),
            cluster_id=image.cluster_id,
            controller=node.driver.node.leader_id if node.lease.holds else None,
            term=node.driver.node.term,
            nodes=[_overview_node(state, node_id, led[node_id]) for node_id in sorted(image.brokers)],
            topics=len(topics),
            partitions=sum(topics),
            groups=len(groups),
            **now._asdict(),
            lag=lag if lag or has_all_lags else None,
            busiest_topics=await _busiest_topics(state, rights),
            slowest_groups=heapq.nlargest(LISTED_MAX, groups, key=_unfinished),
            missing_nodes=state.missing_nodes,
            has_all_groups=state.has_all_groups,
            has_all_lags=has_all_lags,
            has_backup=bool(restore_point.interval_ms),
            restore_point_age_ms=restore_point.age_ms if restore_point.exists else None,
        )


def _unfinished(group: GroupSummary) -> tuple[int, ...]:
    return group.lag or 0, group.unknown_lags, group.retries or 0, group.dead_letters or 0


def _overview_node(state: SurveyedCluster, node_id: int, led: int) -> OverviewNode:
    leads = if_current(state, node_id, led)
    condition, report = node_condition(state, node_id), state.nodes.get(node_id)
    if report is None:
        return OverviewNode(node_id, condition, leads, None, None)
    free_bytes, total_bytes = report.status.disk_free_bytes, report.status.disk_total_bytes
    disk_used = round(1 - free_bytes / total_bytes, 4) if total_bytes else None
    return OverviewNode(node_id, condition, leads, report.status.cpu, disk_used)


async def _busiest_topics(state: SurveyedCluster, rights: CallerRights) -> list[OverviewTopic]:
    rates: dict[str, tuple[float, float]] = {}
    async for name, report in in_slices(topic for node in state.nodes.values() for topic in node.topics.items()):
        if (report.rates.records_in or report.rates.records_out) and rights.sees_topic(name):
            records_in, records_out = rates.get(name, (0.0, 0.0))
            rates[name] = records_in + report.rates.records_in, records_out + report.rates.records_out
    busiest = heapq.nlargest(LISTED_MAX, rates, key=rates.__getitem__)
    return [OverviewTopic(name, round(rates[name][0], 1), round(rates[name][1], 1)) for name in busiest]
