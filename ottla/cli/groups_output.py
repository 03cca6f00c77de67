"""Prints the output of `ottla groups describe`, with the columns of kafka-consumer-groups.

No row is folded or cut, because scripts parse them and member ids are long.
"""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import asdict

from ottla.cli.reports import print_table
from ottla.cli.terminal import as_line, echo
from ottla.client.group_description import GroupDescription, MemberDescription, PartitionDescription, QueueDescription
from ottla.client.records import TopicPartition

KEY_SHOWN = 40


def print_group(facts: GroupDescription, why: list[str], part: str, *, verbose: bool) -> None:
    """Print a group as a table, and an explanation of its progress. part: offsets, members or state."""
    if part == "members":
        _members(facts, verbose=verbose)
    elif part == "state":
        _state(facts)
    elif facts.is_share:
        _start_offsets(facts, verbose=verbose)
    else:
        _offsets(facts, verbose=verbose)
        if facts.queue is not None:
            _queue(facts.queue)
    for sentence in why:
        echo(as_line(f"{facts.group_id}: {sentence}"))
    echo("")


def _state(facts: GroupDescription) -> None:
    more = ["EPOCH", "TARGET-EPOCH"] if facts.is_consumer else []
    print_table(
        ["GROUP", "TYPE", "COORDINATOR", "ASSIGNOR", "STATE", *more, "#MEMBERS", "LAG", "RETRIES"],
        [
            (
                facts.group_id,
                facts.kind,
                facts.coordinator,
                facts.assignor or "-",
                facts.state,
                *((facts.epoch, facts.assignment_epoch) if facts.is_consumer else ()),
                len(facts.members),
                facts.known_lag,
                _figure(facts.waiting_for_retry),
            )
        ],
        "keep",
    )


def _offsets(facts: GroupDescription, *, verbose: bool) -> None:
    more = ["LEADER-EPOCH", "START-OFFSET", "LEADER"] if verbose else []
    print_table(
        [
            "GROUP",
            "TOPIC",
            "PARTITION",
            "CURRENT-OFFSET",
            "LOG-END-OFFSET",
            "LAG",
            *more,
            "CONSUMER-ID",
            "HOST",
            "CLIENT-ID",
        ],
        [
            (
                facts.group_id,
                partition.topic_partition.topic,
                partition.topic_partition.partition,
                _known(partition.committed),
                _known(partition.end),
                partition.lag,
                *(
                    (_known(partition.leader_epoch), _known(partition.start), _known(partition.leader))
                    if verbose
                    else ()
                ),
                *_reader(partition.member),
            )
            for partition in facts.partitions
        ],
        "keep",
    )


def _queue(queue: QueueDescription) -> None:
    figures = queue.figures
    counts = figures.ready, figures.in_progress, figures.retries
    dead_letters = _figure(queue.dead_letters) + "+" * queue.may_have_more_dead_letters
    echo("")
    print_table(
        ["READY", "IN-PROGRESS", "WAITING-FOR-RETRY", "DEAD-LETTERS", "OLDEST-UNFINISHED"],
        [(*map(_figure, counts), dead_letters, _figure(figures.oldest_job_s, "{:.0f} s"))],
        "keep",
    )
    echo("")
    if not queue.jobs:
        return
    is_part = (figures.in_progress or 0) > len(queue.jobs)
    echo(f"The {len(queue.jobs)} oldest jobs in progress:" if is_part else "Jobs in progress, oldest first:")
    print_table(
        ["TOPIC", "PARTITION", "OFFSET", "KEY", "DELIVERY", "USER", "HOST", "TIME-LEFT"],
        [
            (
                job.topic,
                job.partition,
                job.offset,
                None if job.key is None else job.key[:KEY_SHOWN].decode(errors="backslashreplace"),
                job.delivery,
                job.principal or None,
                job.host or None,
                None if job.time_left_ms is None else f"{job.time_left_ms / 1000:.0f} s",
            )
            for job in queue.jobs
        ],
        "keep",
    )
    echo("")


def _figure(value: float | None, form: str = "{}") -> str:
    return "unknown" if value is None else form.format(value)


def _start_offsets(facts: GroupDescription, *, verbose: bool) -> None:
    more, member_counts = ["LOG-START-OFFSET", "LEADER"] if verbose else [], facts.member_counts
    print_table(
        ["GROUP", "TYPE", "TOPIC", "PARTITION", "START-OFFSET", "LOG-END-OFFSET", "LAG", *more, "#MEMBERS"],
        [
            (
                facts.group_id,
                facts.kind,
                *partition.topic_partition,
                _known(partition.committed),
                _known(partition.end),
                partition.lag,
                *((_known(partition.start), _known(partition.leader)) if verbose else ()),
                member_counts[partition.topic_partition],
            )
            for partition in facts.partitions
        ],
        "keep",
    )


def _members(facts: GroupDescription, *, verbose: bool) -> None:
    epoch = ["PROTOCOL", "EPOCH"] if facts.is_consumer else []
    more = ["ASSIGNMENT", *(["TARGET"] if facts.is_consumer else [])] if verbose else []
    print_table(
        ["GROUP", "CONSUMER-ID", "GROUP-INSTANCE-ID", "HOST", "CLIENT-ID", *epoch, "#PARTITIONS", *more],
        [
            (
                facts.group_id,
                member.member_id,
                member.instance_id or "-",
                member.host,
                member.client_id,
                *((member.protocol, member.epoch) if facts.is_consumer else ()),
                len(member.partitions),
                *_assignments(member, facts, verbose=verbose),
            )
            for member in facts.members
        ],
        "keep",
    )


def _assignments(member: MemberDescription, facts: GroupDescription, *, verbose: bool) -> tuple[str, ...]:
    if not verbose:
        return ()
    has = _assignment(member.partitions)
    return (has, _assignment(member.target or ())) if facts.is_consumer else (has,)


def _assignment(partitions: Sequence[TopicPartition]) -> str:
    topics: dict[str, list[str]] = {}
    for topic_partition in partitions:
        topics.setdefault(topic_partition.topic, []).append(str(topic_partition.partition))
    return ", ".join(f"{topic}({','.join(numbers)})" for topic, numbers in topics.items()) or "-"


def _reader(member: MemberDescription | None) -> tuple[str, str, str]:
    if member is None:
        return "-", "-", "-"
    return member.member_id, member.host, member.client_id


def _known(number: int) -> int | None:
    return number if number >= 0 else None


def as_json(facts: GroupDescription, why: list[str]) -> dict[str, Any]:
    """Return all data about a group."""
    return {
        "group": facts.group_id,
        "state": facts.state,
        "type": facts.kind,
        "assignor": facts.assignor,
        "epoch": _known(facts.epoch),
        "assignment_epoch": _known(facts.assignment_epoch),
        "coordinator": facts.coordinator,
        "lag": facts.known_lag,
        "retries": facts.waiting_for_retry,
        "queue": None if facts.queue is None else _queue_as_json(facts.queue),
        "pause": None if facts.controls.pause is None else facts.controls.pause._asdict(),
        "max_deliveries_per_second": facts.controls.max_deliveries_per_second,
        "max_in_progress": facts.controls.max_in_progress,
        "ignoring_members": list(facts.controls.ignoring_members),
        "next_retry_ms": facts.retries.due_ms or None,
        "outage": facts.retries.is_outage,
        "why": why,
        "members": [
            {
                "member_id": member.member_id,
                "group_instance_id": member.instance_id or None,
                "client_id": member.client_id,
                "host": member.host,
                "partitions": len(member.partitions),
                "protocol": member.protocol,
                "epoch": _known(member.epoch),
                "assignment": _names(member.partitions),
                "target": None if member.target is None else _names(member.target),
            }
            for member in facts.members
        ],
        "partitions": [_partition(partition) for partition in facts.partitions],
    }


def _queue_as_json(queue: QueueDescription) -> dict[str, Any]:
    jobs = [
        job._asdict()
        | {
            "key": None if job.key is None else job.key.decode(errors="backslashreplace"),
            "principal": job.principal or None,
        }
        for job in queue.jobs
    ]
    return {
        **asdict(queue.figures),
        "dead_letters": queue.dead_letters,
        "may_have_more_dead_letters": queue.may_have_more_dead_letters,
        "jobs": jobs,
    }


def _names(partitions: Sequence[TopicPartition]) -> list[str]:
    return [f"{topic}-{partition}" for topic, partition in partitions]


def _partition(partition: PartitionDescription) -> dict[str, Any]:
    return {
        "topic": partition.topic_partition.topic,
        "partition": partition.topic_partition.partition,
        "committed": _known(partition.committed),
        "commit_timestamp_ms": _known(partition.committed_ms),
        "start": _known(partition.start),
        "end": _known(partition.end),
        "lag": partition.lag,
        "queue": None if partition.queue is None else asdict(partition.queue),
        "limit": partition.limit or None,
        "given_up": list(partition.given_up),
        "transaction": None if partition.waits_for is None else partition.waits_for._asdict(),
        "leader": _known(partition.leader),
        "member_id": partition.member.member_id if partition.member is not None else None,
    }
