"""Collects what is known about one group in the partitions that have records of a key.

The sources are read in the order in which a record passes them: the jobs in progress, the commit, the retry log, and
the dead letters. So a record that moves on meanwhile is seen at an earlier or a later place, instead of in none.
"""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import aclosing

from ottla.client.administration import groups, topics
from ottla.client.administration.calls import AdminCalls
from ottla.client.consumer_protocol import decode_assignment, read_partitions
from ottla.client.errors import suppress_codes
from ottla.client.group_description import SHARE, JobDescription
from ottla.client.key_trace.log_reading import OUT_OF_BYTES, BoundedLog, or_unknown
from ottla.client.key_trace.states import DeadLetters, GroupFacts, GroupKind, Unknown
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.errors import ErrorCode
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core import dead_letter_records, resets, retry_log_records
from ottla.retries.core.dead_letter_index import DeadLetterIndex
from ottla.retries.core.dead_letter_records import DeadLetterDecision, DeadLetterRecord
from ottla.retries.core.queue_figures import QueueFigures
from ottla.retries.core.retry_log_state import RetryLogState
from ottla.v1 import admin_pb2, groups_pb2

ANSWER_S = 6.0
"""For the calls about one group. A coordinator that is absent must leave time for the groups of the others."""


class GroupSurvey:
    """Asks about one group."""

    def __init__(
        self, calls: AdminCalls, group: str, topic: admin_pb2.Topic, log_bytes: int, deadline_s: float
    ) -> None:
        """`log_bytes` limits the reading of each retry log's partition, and that of the dead letters."""
        self._calls = calls
        self._group = group
        self._topic = topic
        self._log_bytes = log_bytes
        self._deadline_s = deadline_s

    async def facts(self, partitions: Collection[TopicPartition]) -> Mapping[TopicPartition, GroupFacts] | Unknown:
        """Return the facts of each partition; none if the group does not read the topic."""
        answer_by_s = min(asyncio.get_running_loop().time() + ANSWER_S, self._deadline_s)
        positions = await or_unknown(self._positions(partitions), answer_by_s)
        if isinstance(positions, Unknown):
            return positions
        queues = []
        for partition, facts in positions.items():
            # After a replay, only its retry log shows that a group without members is a queue.
            may_be_replayed = facts.kind is GroupKind.OFFSETS and facts.member_host is None
            if facts.kind is GroupKind.QUEUE or may_be_replayed:
                log = await or_unknown(self._retry_log(partition.partition), self._deadline_s)
                if facts.kind is GroupKind.QUEUE or isinstance(log, RetryLogState):
                    positions[partition] = facts._replace(kind=GroupKind.QUEUE, retry_log=log)
                    queues.append(partition)
        if queues:
            letters = await self._dead_letters(queues)
            positions |= {each: positions[each]._replace(dead_letters=letters[each]) for each in queues}
        return positions

    async def _positions(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, GroupFacts]:
        described = await groups.describe_group(self._calls, self._group)
        hosts = {
            partition: member.host.lstrip("/")
            for member in described.members
            for partition in _assigned(described, member)
        }
        known = {*hosts, *await groups.group_offsets(self._calls, self._group, None)}
        is_subscribed = any(self._topic.name in member.subscribed_topics for member in described.members)
        if not is_subscribed and all(each.topic != self._topic.name for each in known):
            return {}
        queue = await groups.describe_queue(self._calls, self._group)
        commits = await groups.group_offsets(self._calls, self._group, partitions)
        return {each: _position(each, described, queue, commits.get(each), hosts.get(each)) for each in partitions}

    async def _open_log(self, topic: str, partition: int) -> BoundedLog | None:
        """Return None if the partition does not exist."""
        with suppress_codes(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
            (described,) = await topics.topics(self._calls, [topic], catch_up=False)
            if partition < len(described.partitions):
                await self._calls.leader(topic, partition)
                log = BoundedLog(self._calls.view, TopicPartition(topic, partition), self._log_bytes)
                await log.open()
                return log
        return None

    async def _retry_log(self, partition: int) -> RetryLogState | Unknown | None:
        name, state = topic_names.retry_log(self._group, self._topic.name), RetryLogState()
        if (log := await self._open_log(name, partition)) is None:
            return None
        async with aclosing(log.forwards()) as fetches:
            async for records in fetches:
                for record in records:
                    if (mark := retry_log_records.read(record.headers)) is not None:
                        state.read(record.offset, record.key, mark, record.value)
        if log.unread:
            # Any later record may undo what the first ones say.
            return Unknown(f"{OUT_OF_BYTES} in {name}")
        # The log of a topic that was created again describes other records until its next owner claims it.
        return state if state.source in ("", self._topic.topic_id) else RetryLogState()

    async def _dead_letters(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, DeadLetters]:
        windows: list[list[DeadLetterRecord | DeadLetterDecision]] = []
        missing = await or_unknown(self._read_dead_letters(windows), self._deadline_s)
        index = DeadLetterIndex()
        for window in reversed(windows):
            for record in window:
                index.read(record.number, record)
        entries = [
            entry
            for entry in index.entries()
            if entry.origin.topic != self._topic.name or entry.origin.topic_id in ("", self._topic.topic_id)
        ]
        return {
            partition: DeadLetters(
                {each.source.offset: each for each in entries if each.source[:2] == partition}, missing
            )
            for partition in partitions
        }

    async def _read_dead_letters(self, windows: list[list[DeadLetterRecord | DeadLetterDecision]]) -> Unknown | None:
        """Add the newest window first. Decisions follow their dead letters, so those that are read are up to date."""
        name = topic_names.dead_letters(self._group)
        if (log := await self._open_log(name, 0)) is None:
            return None
        async with aclosing(log.backwards(_without_value)) as reading:
            async for window in reading:
                windows.append(window)  # noqa: PERF401 - the caller keeps them if a later one fails
        return Unknown(f"{OUT_OF_BYTES} in {name}, before offset {log.unread.stop}") if log.unread else None


def _without_value(record: Record) -> DeadLetterRecord | DeadLetterDecision | None:
    return dead_letter_records.read(*record._replace(value=None))


def _assigned(group: groups_pb2.DescribedGroup, member: groups_pb2.DescribedMember) -> tuple[TopicPartition, ...]:
    if group.type == SHARE:
        return decode_assignment(member.assignment)
    return read_partitions(group.protocol_type, member.assignment)


def _position(
    partition: TopicPartition,
    group: groups_pb2.DescribedGroup,
    queue: groups_pb2.DescribeQueueResponse,
    commit: OffsetAndMetadata | None,
    member_host: str | None,
) -> GroupFacts:
    reports = (each for each in queue.partitions if (each.topic, each.partition) == partition)
    report = next(reports, groups_pb2.QueuePartition())
    if group.type == SHARE:
        return GroupFacts(GroupKind.SHARE, commit, member_host, given_up=tuple(report.given_up_offsets))
    has_ranges = commit is not None and resets.continued(commit.offset, commit.metadata) is not None
    if not has_ranges and not report.HasField("figures"):
        return GroupFacts(GroupKind.OFFSETS, commit, member_host)
    jobs = {
        job.offset: JobDescription(
            *partition,
            offset=job.offset,
            key=None,
            delivery=job.delivery,
            principal=job.principal,
            host=job.host,
            time_left_ms=job.time_left_ms if job.HasField("time_left_ms") else None,
        )
        for job in queue.jobs
        if (job.topic, job.partition) == partition
    }
    figures = QueueFigures(
        in_progress=report.figures.in_progress if report.figures.HasField("in_progress") else None,
        retries=report.figures.retries if report.figures.HasField("retries") else None,
    )
    return GroupFacts(
        GroupKind.QUEUE,
        commit,
        member_host,
        figures,
        jobs,
        report.limit,
        paused_by=group.controls.pause.principal if group.controls.HasField("pause") else None,
        may_be_purged=_may_be_purged(group, report),
    )


def _may_be_purged(group: groups_pb2.DescribedGroup, report: groups_pb2.QueuePartition) -> bool:
    """Return whether there is a sign of a purge that the commits have not passed. No field names one.

    Only a purge explains controls without a pause or a limit. Beside those, an owner without ready jobs gives it away.
    """
    has = group.controls.HasField
    has_others = has("pause") or has("max_deliveries_per_second") or has("max_in_progress")
    has_none_ready = report.figures.HasField("ready") and not report.figures.ready
    return group.HasField("controls") and (not has_others or has_none_ready)
