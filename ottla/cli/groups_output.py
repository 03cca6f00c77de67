"""Prints the output of `ottla groups describe`, with the columns of kafka-consumer-groups."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from ottla.cli.terminal import as_line, echo
from ottla.client.group_facts import GroupFacts, MemberFacts, PartitionFacts
from ottla.client.records import TopicPartition


def print_group(facts: GroupFacts, why: list[str], part: str, *, verbose: bool) -> None:
    """Print a group as a table, and an explanation of its progress. part: offsets, members or state."""
    if part == "members":
        _members(facts, verbose=verbose)
    elif part == "state":
        _state(facts)
    else:
        _offsets(facts, verbose=verbose)
    for sentence in why:
        echo(as_line(f"{facts.group_id}: {sentence}"))
    echo("")


def _state(facts: GroupFacts) -> None:
    more = ["EPOCH", "TARGET-EPOCH"] if facts.is_consumer else []
    _columns(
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
                facts.retries.waiting,
            )
        ],
    )


def _offsets(facts: GroupFacts, *, verbose: bool) -> None:
    more = ["LEADER-EPOCH", "START-OFFSET", "LEADER"] if verbose else []
    _columns(
        [
            *("GROUP", "TOPIC", "PARTITION", "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG"),
            *more,
            *("CONSUMER-ID", "HOST", "CLIENT-ID"),
        ],
        [
            (
                facts.group_id,
                each.where.topic,
                each.where.partition,
                _known(each.committed),
                _known(each.end),
                each.lag,
                *((_known(each.leader_epoch), _known(each.start), _known(each.leader)) if verbose else ()),
                *_reader(each.member),
            )
            for each in facts.partitions
        ],
    )


def _members(facts: GroupFacts, *, verbose: bool) -> None:
    epoch = ["PROTOCOL", "EPOCH"] if facts.is_consumer else []
    more = ["ASSIGNMENT", *(["TARGET"] if facts.is_consumer else [])] if verbose else []
    _columns(
        [*("GROUP", "CONSUMER-ID", "GROUP-INSTANCE-ID", "HOST", "CLIENT-ID", *epoch), *("#PARTITIONS", *more)],
        [
            (
                facts.group_id,
                each.member_id,
                each.instance_id or "-",
                each.host,
                each.client_id,
                *((each.protocol, each.epoch) if facts.is_consumer else ()),
                len(each.partitions),
                *_assignments(each, facts, verbose=verbose),
            )
            for each in facts.members
        ],
    )


def _assignments(member: MemberFacts, facts: GroupFacts, *, verbose: bool) -> tuple[str, ...]:
    if not verbose:
        return ()
    has = _assignment(member.partitions)
    return (has, _assignment(member.target or ())) if facts.is_consumer else (has,)


def _assignment(partitions: Sequence[TopicPartition]) -> str:
    topics: dict[str, list[str]] = {}
    for where in partitions:
        topics.setdefault(where.topic, []).append(str(where.partition))
    return ", ".join(f"{topic}({','.join(found)})" for topic, found in topics.items()) or "-"


def _reader(member: MemberFacts | None) -> tuple[str, str, str]:
    if member is None:
        return "-", "-", "-"
    return member.member_id, member.host, member.client_id


def _columns(heads: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print columns without wrapping, because scripts parse them and member ids are long."""
    lines = [list(heads), *(["-" if each is None else as_line(str(each)) for each in row] for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(heads))]
    for line in lines:
        cells = (cell.ljust(width) for cell, width in zip(line, widths, strict=True))
        echo("  ".join(cells).rstrip())


def _known(number: int) -> int | None:
    return number if number >= 0 else None


def as_json(facts: GroupFacts, why: list[str]) -> dict[str, Any]:
    """Return all data about a group."""
    read = Counter(each.member.member_id for each in facts.partitions if each.member is not None)
    return {
        "group": facts.group_id,
        "state": facts.state,
        "type": facts.kind,
        "assignor": facts.assignor,
        "epoch": _known(facts.epoch),
        "assignment_epoch": _known(facts.assignment_epoch),
        "coordinator": facts.coordinator,
        "lag": facts.known_lag,
        "retries": facts.retries.waiting,
        "next_retry_ms": facts.retries.due_ms or None,
        "outage": facts.retries.is_outage,
        "why": why,
        "members": [
            {
                "member_id": each.member_id,
                "group_instance_id": each.instance_id or None,
                "client_id": each.client_id,
                "host": each.host,
                "partitions": read[each.member_id],
                "protocol": each.protocol,
                "epoch": _known(each.epoch),
                "assignment": _names(each.partitions),
                "target": None if each.target is None else _names(each.target),
            }
            for each in facts.members
        ],
        "partitions": [_partition(each) for each in facts.partitions],
    }


def _names(partitions: Sequence[TopicPartition]) -> list[str]:
    return [f"{topic}-{partition}" for topic, partition in partitions]


def _partition(each: PartitionFacts) -> dict[str, Any]:
    return {
        "topic": each.where.topic,
        "partition": each.where.partition,
        "committed": _known(each.committed),
        "commit_timestamp_ms": _known(each.committed_ms),
        "start": _known(each.start),
        "end": _known(each.end),
        "lag": each.lag,
        "transaction": None if each.waits_for is None else each.waits_for._asdict(),
        "leader": _known(each.leader),
        "member_id": each.member.member_id if each.member is not None else None,
    }
