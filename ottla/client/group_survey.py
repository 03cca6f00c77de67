"""Collects the state of a group from its coordinator and the leaders of its partitions."""

from collections.abc import Collection, Mapping, Sequence

from ottla.client.admin import Admin
from ottla.client.consumer_protocol import decode_assignment, read_partitions
from ottla.client.errors import DENIALS, suppress_codes
from ottla.client.group_description import (
    SHARE,
    ControlsDescription,
    GroupDescription,
    JobDescription,
    MemberDescription,
    PartitionDescription,
    PauseDescription,
    QueueDescription,
    TransactionDescription,
)
from ottla.client.offsets import OffsetSpec
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.errors import ErrorCode
from ottla.retries import topic_names
from ottla.retries.core import resets, retry_summary
from ottla.retries.core.partition_work import finished_count
from ottla.retries.core.queue_figures import QueueFigures
from ottla.v1 import admin_pb2, groups_pb2

KIP_848 = "consumer"
"""The type name of KIP-848 groups."""
PENDING_MS = 5000
"""A group that commits in transactions nearly always has pending offsets. Only older ones hold it up."""


async def survey(admin: Admin, group_id: str, now_ms: int) -> GroupDescription:
    """Return the state of a group. Raises BrokerError GROUP_ID_NOT_FOUND, NoBrokerError.

    Args:
        now_ms: Since the epoch.
    """
    described = await admin.describe_group(group_id)
    members = tuple(_member(described, member) for member in described.members)
    committed = await admin.group_offsets(group_id)
    readers = {topic_partition: member for member in members for topic_partition in member.partitions}
    group_partitions = sorted({*committed, *readers})
    coordinator = await admin.coordinator(group_id)
    positions = await partitions(admin, group_partitions, committed, {} if described.type == SHARE else readers)
    group = GroupDescription(
        group_id=group_id,
        state=described.state,
        kind=described.type,
        assignor=described.protocol_name,
        coordinator=coordinator,
        members=members,
        partitions=await _with_transactions(admin, group_id, coordinator, positions),
        since_ms=described.state_since_ms,
        now_ms=now_ms,
        epoch=described.group_epoch if described.type == KIP_848 else -1,
        assignment_epoch=described.assignment_epoch if described.type == KIP_848 else -1,
        controls=_controls(described.controls),
    )
    has_jobs = group.is_share or await is_queue(admin, group_id, committed, has_members=bool(members))
    if not (has_jobs or (members and group.lag)):
        return group
    queue = await admin.describe_queue(group_id)
    stuck = {(each.topic, each.partition) for each in queue.partitions if each.stuck}
    group = group._replace(
        partitions=tuple(at._replace(is_stuck=at.topic_partition in stuck) for at in group.partitions)
    )
    return _with_queue(group, queue) if has_jobs else group


async def is_queue(
    admin: Admin, group_id: str, committed: Mapping[TopicPartition, OffsetAndMetadata | None], *, has_members: bool
) -> bool:
    """Return whether a group uses Consume, Pull or handlers. After a replay, only its retry logs show that."""
    if any(resets.continued(at.offset, at.metadata) is not None for at in committed.values() if at):
        return True
    return not has_members and bool(await retry_logs(admin, group_id, committed))


async def retry_logs(
    admin: Admin, group_id: str, sources: Collection[TopicPartition]
) -> dict[TopicPartition, tuple[TopicPartition, int]]:
    """Return the retry log of each partition with its leader, if there is one that the caller may describe."""
    logs = {}
    for topic in sorted({source.topic for source in sources}):
        with suppress_codes(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, *DENIALS):
            (log,) = await admin.topics([topic_names.retry_log(group_id, topic)])
            for each in log.partitions:
                logs[TopicPartition(topic, each.partition)] = TopicPartition(log.name, each.partition), each.leader_id
    return {source: logs[source] for source in sources if source in logs}


def _with_queue(group: GroupDescription, queue: groups_pb2.DescribeQueueResponse) -> GroupDescription:
    reported = {(each.topic, each.partition): each for each in queue.partitions}
    positions, hosts = [], dict[tuple[str, int], str]()
    for position in group.partitions:
        report = reported.get(position.topic_partition, groups_pb2.QueuePartition())
        if group.is_share:
            positions.append(position._replace(given_up=tuple(report.given_up_offsets)))
        else:
            lag = report.lag if report.HasField("lag") and report.HasField("figures") else None
            positions.append(position._replace(queue=_figures(report.figures), queue_lag=lag, limit=report.limit))
        if position.member is not None:
            hosts[position.topic_partition] = position.member.host.lstrip("/")
    jobs = tuple(
        JobDescription(
            topic=job.topic,
            partition=job.partition,
            offset=job.offset,
            key=job.key if job.HasField("key") else None,
            delivery=job.delivery,
            principal=job.principal,
            host=job.host or hosts.get((job.topic, job.partition), ""),
            time_left_ms=job.time_left_ms if job.HasField("time_left_ms") else None,
        )
        for job in queue.jobs
    )
    dead_letters = queue.dead_letters if queue.HasField("dead_letters") else None
    described = QueueDescription(_figures(queue.figures), dead_letters, jobs, queue.may_have_more_dead_letters)
    return group._replace(partitions=tuple(positions), queue=None if group.is_share else described)


def _controls(controls: groups_pb2.GroupControls) -> ControlsDescription:
    return ControlsDescription(
        pause=described_pause(controls.pause) if controls.HasField("pause") else None,
        max_deliveries_per_second=controls.max_deliveries_per_second or None,
        max_in_progress=controls.max_in_progress or None,
        ignoring_members=tuple(controls.ignoring_members),
    )


def described_pause(pause: groups_pb2.GroupPause) -> PauseDescription:
    """Convert a pause from ottla.v1."""
    return PauseDescription(pause.principal, pause.since_ms, pause.until_ms if pause.HasField("until_ms") else None)


def _figures(figures: groups_pb2.QueueFigures) -> QueueFigures:
    return QueueFigures(
        ready=figures.ready if figures.HasField("ready") else None,
        in_progress=figures.in_progress if figures.HasField("in_progress") else None,
        retries=figures.retries if figures.HasField("retries") else None,
        oldest_job_s=figures.oldest_job_age_ms / 1000 if figures.HasField("oldest_job_age_ms") else None,
    )


async def partitions(
    admin: Admin,
    requested: Sequence[TopicPartition],
    committed: Mapping[TopicPartition, OffsetAndMetadata | None],
    readers: Mapping[TopicPartition, MemberDescription],
) -> tuple[PartitionDescription, ...]:
    """Return the state of partitions, including those without a leader or topic."""
    topics = await _topics(admin, {partition.topic for partition in requested})
    leaders = {
        TopicPartition(topic.name, partition.partition): partition.leader_id
        for topic in topics
        for partition in topic.partitions
    }
    reachable = [partition for partition in requested if leaders.get(partition, -1) >= 0]
    begins, ends = await bounds(admin, reachable)
    facts = []
    for topic_partition in requested:
        position = committed.get(topic_partition)
        facts.append(
            PartitionDescription(
                topic_partition=topic_partition,
                committed=-1 if position is None else position.offset,
                committed_ms=-1 if position is None else position.commit_timestamp_ms,
                start=begins.get(topic_partition, -1),
                end=ends.get(topic_partition, -1),
                leader=leaders.get(topic_partition, -1),
                exists=topic_partition in leaders,
                member=readers.get(topic_partition),
                leader_epoch=-1 if position is None else position.leader_epoch,
                retries=retry_summary.read("" if position is None else position.metadata),
                complete_count=0 if position is None else _complete_count(position),
            )
        )
    return tuple(facts)


def _complete_count(position: OffsetAndMetadata) -> int:
    return position.complete_count or finished_count(position.offset, position.metadata)


async def _with_transactions(
    admin: Admin, group_id: str, coordinator: int, positions: Sequence[PartitionDescription]
) -> tuple[PartitionDescription, ...]:
    """Add what follows the committed offsets that are not at the end."""
    by_name = {position.topic_partition: position for position in positions}
    by_node: dict[int, dict[tuple[str, int], int]] = {}
    for position in positions:
        if max(position.committed, position.start) < position.end:
            for node_id in (coordinator, position.leader):
                by_node.setdefault(node_id, {})[position.topic_partition] = position.committed
    for node_id, offsets in by_node.items():
        for answer in await admin.group_positions(node_id, group_id, offsets):
            position = by_name[TopicPartition(answer.topic, answer.partition)]
            transaction = TransactionDescription(
                *(getattr(answer.waits_for, field) for field in TransactionDescription._fields)
            )
            if transaction.topic == answer.topic or transaction.age_ms >= PENDING_MS:
                position = position._replace(waits_for=transaction)
            by_name[position.topic_partition] = position._replace(
                next_record=max(position.next_record, answer.next_record_offset)
            )
    return tuple(by_name.values())


async def bounds(
    admin: Admin, requested: Collection[TopicPartition]
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Return the start and end offsets of partitions with a leader."""
    offsets = []
    for spec in (OffsetSpec.EARLIEST, OffsetSpec.LATEST):
        answers = await admin.offsets(dict.fromkeys(requested, spec)) if requested else {}
        offsets.append(
            {TopicPartition(*topic_partition): position.offset for topic_partition, position in answers.items()}
        )
    return offsets[0], offsets[1]


async def _topics(admin: Admin, names: Collection[str]) -> list[admin_pb2.Topic]:
    topics = []
    for name in sorted(names):
        with suppress_codes(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
            topics += await admin.topics([name])
    return topics


def _member(group: groups_pb2.DescribedGroup, member: groups_pb2.DescribedMember) -> MemberDescription:
    assigned = read_partitions(group.protocol_type, member.assignment)
    facts = MemberDescription(member.member_id, member.group_instance_id, member.client_id, member.host, assigned)
    if group.type == SHARE:
        return facts._replace(protocol=SHARE, partitions=decode_assignment(member.assignment))
    if group.type != KIP_848:
        return facts
    return facts._replace(
        protocol=member.type, epoch=member.member_epoch, target=decode_assignment(member.target_assignment)
    )
