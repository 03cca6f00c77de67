"""Describes a group with the reasons why it makes no progress, and deletes groups."""

import time
from collections import OrderedDict, deque

from msgspec import Struct

from ottla.client.admin import Admin
from ottla.client.group_description import GroupDescription, JobDescription, MemberDescription
from ottla.client.group_diagnosis import COMMITS_EVERY_S, diagnose, findings, progress_findings
from ottla.client.group_survey import survey
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import ChangeResult, NamedGroup

SAMPLE_EVERY_MS = (COMMITS_EVERY_S + 1) * 1000
SAMPLES_KEPT = 4
SAMPLE_AGE_MAX_MS = 60_000
GROUPS_MAX = 64


class GroupMemberView(Struct, frozen=True):
    """A member with its partitions, by topic. instance_id: empty for a dynamic member."""

    member_id: str
    instance_id: str
    client_id: str
    host: str
    partitions: dict[str, list[int]]


class GroupPosition(Struct, frozen=True):
    """A partition that the group reads or has read. An offset is None if it is missing or unknown.

    retries: records that wait for a retry. exists: False if the topic was deleted. next_record_offset: after the
    markers and aborted records that follow the committed offset.
    """

    topic: str
    partition: int
    committed_offset: int | None
    log_start_offset: int | None
    high_watermark: int | None
    member_id: str | None
    retries: int | None
    exists: bool
    lag: int | None
    next_record_offset: int | None


class JobView(Struct, frozen=True):
    """A job in progress. key: its beginning; None without one, or without the right to read the topic.

    principal: empty for a handler. time_left_ms: only for Pull.
    """

    topic: str
    partition: int
    offset: int
    key: str | None
    delivery: int
    principal: str
    host: str
    time_left_ms: int | None


class GroupDiagnosis(Struct, frozen=True):
    """A group with its members and positions.

    protocol: classic, consumer (KIP-848) or share. reasons: why the group does or does not move, the most important
    first. progress: how fast it commits, or that it does not.
    is_measuring: the group has lag, and its progress will be known after some seconds of repeated requests.
    jobs: the oldest of those in progress; None unless the group uses Consume, Pull or handlers.
    """

    state: str
    protocol: str
    assignor: str
    coordinator: int
    reasons: list[str]
    progress: list[str]
    is_measuring: bool
    members: list[GroupMemberView]
    positions: list[GroupPosition]
    jobs: list[JobView] | None = None


class GroupSamples:
    """Keeps earlier states of the groups that somebody looks at, to measure their progress."""

    def __init__(self) -> None:
        self._samples: OrderedDict[tuple[str, str], deque[GroupDescription]] = OrderedDict()

    def exchange_sample(self, principal: str, group: GroupDescription) -> GroupDescription | None:
        """Keep a state, and return one that is old enough for a comparison, if any. Users see different partitions."""
        samples = self._samples.pop((principal, group.group_id), None) or deque(maxlen=SAMPLES_KEPT)
        self._samples[principal, group.group_id] = samples
        if len(self._samples) > GROUPS_MAX:
            self._samples.popitem(last=False)
        while samples and not 0 <= group.now_ms - samples[0].now_ms <= SAMPLE_AGE_MAX_MS:
            samples.popleft()
        if not samples or group.now_ms - samples[-1].now_ms >= SAMPLE_EVERY_MS:
            samples.append(group)
        return samples[0] if len(samples) > 1 else None


class GroupOperations:
    """The operations that describe and delete a group."""

    def __init__(self, bootstrap: BootstrapOrConfig) -> None:
        self._bootstrap = bootstrap
        self._samples = GroupSamples()

    @route("GET", "/groups/{group}")
    async def diagnose_group(self, caller: Caller, request: NamedGroup) -> GroupDiagnosis:
        """Return the members and positions of a group, and explain why it does or does not move."""
        async with Admin(self._bootstrap) as admin:
            group = await survey(admin, request.group, time.time_ns() // 1_000_000)
        earlier = self._samples.exchange_sample(caller.principal, group)
        is_measuring = (
            earlier is None and group.state == "Stable" and any(each.is_waited_for for each in group.partitions)
        )
        sentences = findings(group, None) if is_measuring else diagnose(group, earlier)
        progress = list(progress_findings(group, earlier))
        return GroupDiagnosis(
            state=group.state,
            protocol=group.kind,
            assignor=group.assignor,
            coordinator=group.coordinator,
            reasons=[sentence for sentence in sentences if sentence not in progress],
            progress=progress,
            is_measuring=is_measuring,
            members=[_member(member) for member in group.members],
            positions=_positions(group),
            jobs=None if group.queue is None else [_job(job) for job in group.queue.jobs],
        )

    @route("DELETE", "/groups/{group}")
    async def delete_group(self, _caller: Caller, request: NamedGroup) -> ChangeResult:
        """Delete a group without members, with its offsets."""
        async with Admin(self._bootstrap) as admin:
            await admin.delete_group(request.group)
        return ChangeResult()


def _member(member: MemberDescription) -> GroupMemberView:
    partitions: dict[str, list[int]] = {}
    for topic, partition in sorted(member.partitions):
        partitions.setdefault(topic, []).append(partition)
    return GroupMemberView(member.member_id, member.instance_id, member.client_id, member.host.lstrip("/"), partitions)


def _job(job: JobDescription) -> JobView:
    key = None if job.key is None else job.key.decode(errors="backslashreplace")
    return JobView(job.topic, job.partition, job.offset, key, job.delivery, job.principal, job.host, job.time_left_ms)


def _positions(group: GroupDescription) -> list[GroupPosition]:
    return [
        GroupPosition(
            topic=partition.topic_partition.topic,
            partition=partition.topic_partition.partition,
            committed_offset=_known(partition.committed),
            log_start_offset=_known(partition.start),
            high_watermark=_known(partition.end),
            member_id=partition.member.member_id if partition.member else None,
            retries=partition.retries.waiting if partition.queue is None else partition.queue.retries,
            exists=partition.exists,
            lag=partition.lag,
            next_record_offset=_known(partition.next_record),
        )
        for partition in group.partitions
    ]


def _known(offset: int) -> int | None:
    return offset if offset >= 0 else None
