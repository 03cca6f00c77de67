"""The caller's side of a pause or a purge: any node accepts the call, and asks the group's coordinator
(`control_service.py`). It repeats each request until a coordinator answers.

A purge has two steps, so that it never touches a job that was published after the count which the user has confirmed.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from uuid import UUID

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.messaging.control.control_messages import (
    ATTEMPT_S,
    CheckLimits,
    CheckPurge,
    ControlQuery,
    ControlReply,
    Pause,
    Purge,
    Resume,
)
from ottla.cluster.messaging.control.purge_plan import PurgePlan, checked_plan
from ottla.cluster.messaging.log_access.partition_leader_client import GetOffsetRange, PartitionLeaderClient
from ottla.cluster.metrics.cluster_facts import ClusterCollector
from ottla.cluster.peers.rpc import RpcEndpoint
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.commands import command_line
from ottla.common.concurrency import map_at_once
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import GroupPause, PartitionEnd
from ottla.kraft.metadata.required_level import require_level
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.retries import topic_names
from ottla.retries.core.queue_figures import QueueFigures, total_figures

PAUSE_MS_MAX = 366 * 86_400_000
CONCURRENT_LOOKUPS = 16


class ControlClient:
    """Controls groups for clients that the listener has authorized.

    Methods raise UnsupportedMetadataLevelError, the errors of `ControlService`, and PeerGoneError after `timeout_s`.
    """

    def __init__(
        self,
        coordinators: RpcEndpoint[ControlQuery, ControlReply],
        metadata_view: MetadataView,
        leaders: PartitionLeaderClient,
        collector: ClusterCollector,
        authorizer: Authorizer,
    ) -> None:
        self._authorizer = authorizer
        self._coordinators = coordinators
        self._metadata_view = metadata_view
        self._leaders = leaders
        self._collector = collector

    async def pause(self, caller: Caller, group: str, duration_ms: int, timeout_s: float) -> GroupPause | None:
        """Pause a group for a time, or with 0 until `resume`. Returns the pause."""
        if not 0 <= duration_ms <= PAUSE_MS_MAX:
            raise InvalidRequestError(f"a pause of {duration_ms} ms is invalid: use at most 366 days, or 0 for no end")
        await self._check_level("pausing a group")
        return (await self._ask(Pause(group, caller, duration_ms), timeout_s)).pause

    async def resume(self, caller: Caller, group: str, timeout_s: float) -> GroupPause | None:
        """End a group's pause, and return it if there was one."""
        await self._check_level("resuming a group")
        return (await self._ask(Resume(group, caller), timeout_s)).pause

    async def check_limits(self, group: str) -> None:
        """Raise NonEmptyGroupError if a member of a group would ignore limits."""
        if OFFSETS_TOPIC in self._metadata_view.image.topics_by_name:
            await self._ask(CheckLimits(group), ATTEMPT_S)

    async def plan_purge(
        self, caller: Caller, group: str, topic: str, timeout_s: float
    ) -> tuple[PurgePlan, QueueFigures]:
        """Return the present ends of one topic, or with "" of all that the group reads, and the jobs before them."""
        await self._check_level("purging a group")
        if topic:
            self._authorizer.authorize(caller, "PlanPurge", TOPIC, topic)
        checked = await self._ask(CheckPurge(group), timeout_s)
        topics, offsets = checked.topics, {(name, number): offset for name, number, offset in checked.offsets}
        describe = command_line("ottla groups describe {}", group)
        if topic and topic not in topics:
            raise InvalidRequestError(f"group {group} has no jobs in a topic {topic!r}: `{describe}` lists its topics")
        if not topics:
            raise InvalidRequestError(f"group {group} has no offsets, so it has no jobs to purge: see `{describe}`")
        topics = (topic,) if topic else topics
        if not all(self._authorizer.allows(caller, "PlanPurge", TOPIC, name) for name in topics):
            raise AuthorizationError.of_group_topic(caller, group)
        logs = [topic_names.retry_log(group, name) for name in topics]
        await self._metadata_view.refresh_topics([*topics, *logs])
        image = self._metadata_view.image
        sources = await self._ends(image, _partitions(image, topics), timeout_s)
        retry_logs = await self._ends(image, _partitions(image, logs), timeout_s)
        starts = tuple(offsets.get(partition, 0) for partition in _named(image, sources))
        # The ends come first, so that the count includes every job that the purge will finish.
        return PurgePlan(image.cluster_id, group, sources, retry_logs, starts), await self._count(group, topics)

    async def _count(self, group: str, topics: Sequence[str]) -> QueueFigures:
        queue = await self._collector.collect_queue(group)
        if queue is None:
            raise CoordinatorNotAvailableError(f"no coordinator reports the jobs of group {group} now: try again")
        if queue.group.queue is None:
            reset = command_line("ottla groups reset-offsets {} --all-topics --to-latest", group)
            raise InvalidRequestError(f"group {group} does not use Pull, Consume or handlers: `{reset}` skips its lag")
        if not queue.group.uncommitted.keys().isdisjoint(topics):
            return QueueFigures()
        return total_figures(lag.queue or QueueFigures() for lag in queue.group.lags if lag.topic in topics)

    async def purge(self, caller: Caller, group: str, encoded_plan: bytes, timeout_s: float) -> None:
        """Store the ends of a plan from `plan_purge`. Raises InvalidRequestError if it is outdated."""
        await self._check_level("purging a group")
        # Another node may have made the plan, with newer metadata.
        await self._metadata_view.confirm_metadata(timeout_s)
        image = self._metadata_view.image
        plan = checked_plan(encoded_plan, group, image)
        planned = (*plan.sources, *plan.retry_logs)
        present = await self._ends(image, [(end.topic_id, end.partition) for end in planned], timeout_s)
        # The plan comes from a client. One that reached into the future would finish jobs unseen, for ever.
        ends = tuple(
            end._replace(offset=min(end.offset, now.offset), leader_epoch=min(end.leader_epoch, now.leader_epoch))
            for end, now in zip(planned, present, strict=True)
        )
        topics = tuple(sorted({image.topics_by_id[end.topic_id].name for end in plan.sources}))
        starts = tuple((*where, start) for where, start in zip(_named(image, plan.sources), plan.starts, strict=True))
        await self._ask(Purge(group, caller, topics, ends, starts), timeout_s)

    async def _ends(
        self, image: MetadataImage, partitions: Sequence[tuple[UUID, int]], timeout_s: float
    ) -> tuple[PartitionEnd, ...]:
        return tuple(await map_at_once(partial(self._end, image, timeout_s), partitions, CONCURRENT_LOOKUPS))

    async def _end(self, image: MetadataImage, timeout_s: float, partition: tuple[UUID, int]) -> PartitionEnd:
        topic_id, number = partition
        topic = image.topics_by_id[topic_id]
        # The records of an open transaction are not published yet.
        offsets = await self._leaders.call(GetOffsetRange(topic.name, number, stable=True), timeout_s)
        return PartitionEnd(topic.topic_id, number, offsets.end, topic.partitions[number].leader_epoch)

    async def _check_level(self, what: str) -> None:
        """Check the level here, because a coordinator or a controller of an older release cannot say what is wrong."""
        require_level(self._metadata_view.current_image().metadata_level, what)
        await self._metadata_view.confirm_acls()

    async def _ask(self, query: ControlQuery, timeout_s: float) -> ControlReply:
        if not query.group:
            raise InvalidRequestError("group_id is empty: name the group")
        return await self._coordinators.call_target(query, timeout_s, ATTEMPT_S)


def _partitions(image: MetadataImage, names: Iterable[str]) -> list[tuple[UUID, int]]:
    return [(topic.topic_id, number) for topic in filter(None, map(image.topic, names)) for number in topic.partitions]


def _named(image: MetadataImage, ends: Iterable[PartitionEnd]) -> list[tuple[str, int]]:
    return [(image.topics_by_id[end.topic_id].name, end.partition) for end in ends]
