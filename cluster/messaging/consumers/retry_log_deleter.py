"""Deletes the retry logs of groups that no longer exist, on the groups' coordinator (docs/design/messaging.md).

Each coordinator looks for retry logs without a group, so it also finishes what a crash has interrupted. One rule makes
sure that no acknowledged record is deleted unprocessed, whoever wrote it: a log is closed, so that its leaders refuse
all appends, before it is read for the last time. The controller deletes it only if it has been closed ever since.

1. A metadata record closes the log, but only for this coordinator's leader epoch, so a failure leaves no log closed.
2. The group must have had no dead letter, because even a decided one can be edited and redriven.
3. Nothing may wait in the log. A leader names its end only when it has applied that record, and committed all appends.
4. The controller deletes the log by its topic id, or opens it again. Meanwhile no member may join.

Writers name the log's id, and start over if it is closed or gone. Claims name their group, because the log's name may
have only a hash of it. A topic without claims may be a user's: it is deleted only if it is empty, has a retry log's
settings, and the coordinator has seen its group end.
"""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorError
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.group_topics import CONFIGS
from ottla.cluster.messaging.consumers.node_logs import NodeLogs
from ottla.cluster.messaging.consumers.retry_log_contents import KeepReason, PartitionContents, usual_reason
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.common.backoff import Backoff
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.records import CoordinatorEpoch
from ottla.kraft.metadata.requests import CloseRetryLog, DeleteRetryLog
from ottla.retries import topic_names

log = get_logger("consumers")

SEARCH_S = 30.0
"""How often a node looks for retry logs without a group."""
MAX_PAUSE_S = 3600.0
"""The pause between the checks of a log that stays doubles up to this time, because each check reads the log."""
CLOSE_S = 10.0
"""How long a log may refuse appends while it is read."""
RETRY_S = 0.2
GROUPS_AT_ONCE = 4
READ_BYTES = 64 << 10
SUFFIX = f".{topic_names.RETRY_LOG}"


@dataclass(slots=True)
class _KnownLog:
    """What this node knows about a retry log."""

    group: str | None
    """None while only a hash of the name is known."""
    saw_group_end: bool = False
    reason: KeepReason = KeepReason.NOT_CHECKED
    due_s: float = 0.0
    backoff: Backoff = field(default_factory=lambda: Backoff(SEARCH_S / 2, MAX_PAUSE_S))

    def postpone(self, reason: KeepReason) -> None:
        self.reason, self.due_s = reason, asyncio.get_running_loop().time() + self.backoff.next_s()

    @property
    def is_due(self) -> bool:
        return self.due_s <= asyncio.get_running_loop().time()


class RetryLogDeleter:
    """Deletes retry logs in which nothing waits; implements `RetryLogDeletion`."""

    def __init__(self, node: ConsumerDependencies, coordinators: Coordinators, admin: AdminService) -> None:
        self._node = node
        self._coordinators = coordinators
        self._admin = admin
        self._known: dict[UUID, _KnownLog] = {}
        """By topic id. Each search adds new retry logs, and drops the deleted ones."""
        self._running: dict[str, asyncio.Task[None]] = {}
        """The one task that deletes logs of a group, by its name."""
        self._slots = asyncio.Semaphore(GROUPS_AT_ONCE)
        self._tasks: asyncio.TaskGroup | None = None
        """None unless `run_deletions` runs."""

    async def run_deletions(self) -> None:
        """Look for retry logs without a group until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            try:
                while True:
                    await asyncio.sleep(SEARCH_S)
                    await self._search()
            finally:
                self._tasks = None

    def group_deleted(self, group_id: str) -> None:
        """Begin to delete the retry logs of a group."""
        retry_logs = self._topics_of(group_id, SUFFIX)
        for topic in retry_logs:
            self._known[topic.topic_id] = _KnownLog(group_id, saw_group_end=True)
        if retry_logs:
            self._start(group_id, retry_logs)

    async def kept_topics(self, group_id: str, max_wait_s: float) -> dict[str, str]:
        """Wait for the end of that, and return why each of the group's remaining topics stays."""
        await self._wait(group_id, max(0.0, max_wait_s))
        kept = {}
        for topic in self._topics_of(group_id, *topic_names.SUFFIXES):
            known = self._known.get(topic.topic_id)
            kept[topic.name] = str(usual_reason(topic.name) if known is None else known.reason)
        return dict(sorted(kept.items()))

    def _topics_of(self, group: str, *suffixes: str) -> list[TopicImage]:
        prefix, topics = topic_names.group_prefix(group), self._admin.image.topics_by_name
        return [topics[name] for name in topics if name.startswith(prefix) and name.endswith(suffixes)]

    async def _search(self) -> None:
        ended = [group for shard in self._coordinators.all_shards() for group in shard.machine.take_deleted_groups()]
        yield_budget, ended_by_prefix = YieldBudget(), {}
        for group in ended:
            await yield_budget.pause()
            ended_by_prefix[topic_names.group_prefix(group)] = group
        image = self._admin.image
        self._known = {topic_id: known for topic_id, known in self._known.items() if topic_id in image.topics_by_id}
        for topic in [topic for name, topic in image.topics_by_name.items() if name.endswith(SUFFIX)]:
            await yield_budget.pause()
            if (ended_group := ended_by_prefix.get(f"{topic.name.partition('.')[0]}.")) is not None:
                self._known[topic.topic_id] = _KnownLog(ended_group, saw_group_end=True)
            elif topic.topic_id not in self._known:
                self._known[topic.topic_id] = _KnownLog(topic_names.group_of(topic.name))
            known = self._known[topic.topic_id]
            if known.group is None and known.is_due:
                await self._find_group(topic, known)
            if known.group is not None and known.is_due and self._shard_without(known.group) is not None:
                self._start(known.group, [topic])
                await self._wait(known.group, None)

    async def _find_group(self, topic: TopicImage, known: _KnownLog) -> None:
        """Read the group's name from the claims of a log."""
        try:
            for partition in topic.partitions:
                contents = PartitionContents(topic.name)
                await _read_on(NodeLogs(self._node), topic.name, partition, contents)
                if contents.group is not None:
                    known.group = contents.group
                    return
        except OttlaError as error:
            self._log_failure(topic, error)
        known.postpone(KeepReason.NOT_CHECKED)

    def _shard_without(self, group: str) -> CoordinatorShard[Coordinator] | None:
        """Return the group's shard if this node is its coordinator, and the group does not exist."""
        with suppress(CoordinatorError):
            shard = self._coordinators.shard(group)
            if not shard.require_loaded().exists(group):
                return shard
        return None

    def _start(self, group: str, retry_logs: Sequence[TopicImage]) -> None:
        """Start a task for a group unless it has one. The next search finds the logs that this leaves out."""
        if self._tasks is not None and group not in self._running:
            self._running[group] = self._tasks.create_task(self._delete_all(group, retry_logs))

    async def _wait(self, group: str, max_wait_s: float | None) -> None:
        if (task := self._running.get(group)) is not None:
            await wait_for_futures((task,), timeout_s=max_wait_s)

    async def _delete_all(self, group: str, retry_logs: Sequence[TopicImage]) -> None:
        try:
            async with self._slots:
                for topic in retry_logs:
                    known = self._known.get(topic.topic_id)
                    if known is None:
                        continue
                    try:
                        reason = await self._delete(group, topic, known)
                    except (OttlaError, TimeoutError) as error:
                        self._log_failure(topic, error)
                        reason = KeepReason.UNREADABLE
                    if reason is not None:
                        if reason not in (known.reason, KeepReason.NOT_CHECKED):
                            log.info("a retry log without a group stays", topic=topic.name, reason=str(reason))
                        known.postpone(reason)
        finally:
            del self._running[group]

    async def _delete(self, group: str, topic: TopicImage, known: _KnownLog) -> KeepReason | None:
        """Delete one log, or return why it stays. Raises OttlaError and TimeoutError."""
        image = self._admin.image
        if image.restore.key and not image.restore.is_complete:
            return KeepReason.RESTORING
        # The log is read first, so that one that stays is not closed.
        reader = _RetryLogReader(NodeLogs(self._node), group, topic.topic_id)
        if reason := await reader.keep_reason(image):
            return reason
        if not reader.is_claimed and not (known.saw_group_end and _has_own_settings(image, topic)):
            return KeepReason.NEVER_USED
        shard = self._shard_without(group)
        if shard is None:
            return KeepReason.NOT_CHECKED
        incarnation = self._node.incarnation
        coordinator = CoordinatorEpoch(
            incarnation.node_id, incarnation.broker_epoch, shard.partition.identity.partition, shard.leader_epoch
        )
        # A new member would claim a log that is about to be deleted, and would have to start over.
        with self._coordinators.refusing_members(group):
            if reason := await self._close_and_delete(topic, coordinator, reader):
                return reason
        log.info("retry log deleted: its group no longer exists", topic=topic.name)
        return None

    async def _close_and_delete(
        self, topic: TopicImage, coordinator: CoordinatorEpoch, reader: _RetryLogReader
    ) -> KeepReason | None:
        """Delete a log if nothing waits in it once it is closed. Otherwise open it again, and return why it stays."""
        version = self._admin.image.topics_by_id.get(topic.topic_id, topic).closure_version
        close = CloseRetryLog(
            name=topic.name, topic_id=topic.topic_id, closure_version=version, coordinator=coordinator, is_closed=True
        )
        await self._send_until_decided(close)
        reopen = replace(close, closure_version=version + 1, is_closed=False)
        if not self._admin.image.is_closed(topic.topic_id):
            return KeepReason.NOT_CHECKED
        try:
            async with asyncio.timeout(CLOSE_S):
                reason = await reader.keep_reason(self._admin.image)
        except OttlaError, TimeoutError:
            await self._send_until_decided(reopen)
            raise
        if reason is not None:
            await self._send_until_decided(reopen)
            return reason
        await self._send_until_decided(
            DeleteRetryLog(
                name=topic.name, topic_id=topic.topic_id, closure_version=version + 1, coordinator=coordinator
            )
        )
        return KeepReason.NOT_CHECKED if topic.topic_id in self._admin.image.topics_by_id else None

    async def _send_until_decided(self, request: CloseRetryLog | DeleteRetryLog) -> None:
        """Return when the request has succeeded, or no copy of it can succeed any more."""
        while _may_succeed(self._admin.image, request):
            try:
                await self._admin.change(THIS_BROKER, request, None)
            except OttlaError as error:
                self._node.limited_log.write(
                    logging.INFO, "a retry log is not changed yet", topic=request.name, reason=str(error)
                )
                await asyncio.sleep(RETRY_S)

    def _log_failure(self, topic: TopicImage, error: Exception) -> None:
        reason = str(error) or f"no answer within {CLOSE_S:g} s"
        self._node.limited_log.write(logging.INFO, "a retry log cannot be checked now", topic=topic.name, reason=reason)


class _RetryLogReader:
    """Reads a retry log before and after the log is closed."""

    def __init__(self, logs: NodeLogs, group: str, topic_id: UUID) -> None:
        self._logs = logs
        self._group = group
        self._topic_id = topic_id
        self.is_claimed = False

    async def keep_reason(self, image: MetadataImage) -> KeepReason | None:
        """Read the whole log, and return why it must stay, or None."""
        # Also if none waits: a decided dead letter can still be edited and redriven, which needs the log.
        if (dead_letters := topic_names.dead_letters(self._group)) in image.topics_by_name:
            _, end = await self._logs.offset_range(dead_letters, 0)
            if end:
                return KeepReason.HAS_DEAD_LETTERS
        retry_log = image.topics_by_id.get(self._topic_id)
        if retry_log is None:
            return KeepReason.NOT_CHECKED
        closed_at = image.offset if image.is_closed(self._topic_id) else -1
        for number in retry_log.partitions:
            contents = PartitionContents(retry_log.name)
            end = await _read_on(self._logs, retry_log.name, number, contents, closed_at)
            self.is_claimed |= contents.is_claimed
            if reason := contents.keep_reason():
                return reason
            if contents.read_to < end:
                # A new leader does not know yet that the rest is committed.
                return KeepReason.UNREADABLE
        return None


async def _read_on(logs: NodeLogs, topic: str, partition: int, contents: PartitionContents, closed_at: int = -1) -> int:
    """Read up to the present end of a partition, or its first record that is not Ottla's. Returns that end.

    Raises OttlaError.
    """
    start, end = await logs.offset_range(topic, partition, closed_at)
    yield_budget = YieldBudget()
    contents.read_to = start
    while contents.read_to < end and (records := await logs.read(topic, partition, contents.read_to, READ_BYTES)):
        for record in records:
            await yield_budget.pause()
            contents.read(record)
        if contents.has_other_records:
            break
    return end


def _has_own_settings(image: MetadataImage, topic: TopicImage) -> bool:
    """Return whether a topic has the settings with which Ottla creates retry logs."""
    return CONFIGS.items() <= image.configs.get(topic_resource(topic.name), {}).items()


def _may_succeed(image: MetadataImage, request: CloseRetryLog | DeleteRetryLog) -> bool:
    topic = image.topics_by_id.get(request.topic_id)
    return (
        topic is not None and topic.closure_version == request.closure_version and image.is_current(request.coordinator)
    )
