"""Checks what consumers are promised: complete delivery, durable commits, and one owner for each partition."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.host import host_delayed_wait
from ottla.chaos.history import AssignOp, ClientStarted, CommitOp, History, PollOp, SendOp

RETRIED_AFTER_S = 1.0
"""A client library may have repeated a commit that took this long. Its first attempt can still arrive later."""


@dataclass
class _Ownership:
    """A member's operations on a partition after one assignment."""

    assign: AssignOp
    first_poll: PollOp | None = None
    commits: list[CommitOp] = field(default_factory=list)


def first_deliveries(history: History) -> dict[str, dict[str, float]]:
    """Return when each value first reached each reader. A reader is a group, or a consumer without a group."""
    deliveries: dict[str, dict[str, float]] = {
        client.group or client.client: {} for client in history.of_type(ClientStarted) if client.reads
    }
    for poll in history.of_type(PollOp):
        times = deliveries.get(history.client(poll.client).group or poll.client)
        if times is not None:
            for _, _, value in poll.records:
                times.setdefault(value, poll.time)
    return deliveries


def check_consumers(history: History) -> Iterator[Anomaly]:
    """Find records that a reader never received, commits that were lost, and partitions with two owners."""
    yield from _unseen(history)
    for (_, partition), ownerships in _ownerships(history).items():
        yield from _check_handovers(partition, ownerships)


def _unseen(history: History) -> Iterator[Anomaly]:
    sends = [send for send in history.of_type(SendOp) if send.status == "ok" and send.value in history.final_values]
    is_delayed = host_delayed_wait(history, history.end)
    for reader, times in first_deliveries(history).items():
        read_to: dict[int, int] = defaultdict(lambda: -1)
        for send in sends:
            if send.value in times:
                read_to[send.partition] = max(read_to[send.partition], send.offset)
        for send in sends:
            if send.value not in times:
                text = f"{reader} never received {send.value} at offset {send.offset} of partition {send.partition}"
                # A slow host explains a reader that has not finished, but not one that has skipped a record.
                yield Anomaly("unseen", send.time, text, (send,), is_delayed and send.offset > read_to[send.partition])


def _ownerships(history: History) -> dict[tuple[str, int], list[_Ownership]]:
    """Return the ownerships of each group and partition, in the order of their assignments."""
    ownerships: dict[tuple[str, int], list[_Ownership]] = defaultdict(list)
    current: dict[tuple[str, int], _Ownership] = {}
    for event in history.events:
        if isinstance(event, AssignOp):
            for partition in event.partitions:
                current[event.client, partition] = new = _Ownership(event)
                ownerships[history.client(event.client).group or event.client, partition].append(new)
        elif isinstance(event, PollOp):
            for record in event.records:
                if (owned := current.get((event.client, record[0]))) and owned.first_poll is None:
                    owned.first_poll = PollOp(event.time, event.client, (record,))
        elif isinstance(event, CommitOp) and event.status != "fail":
            for partition in event.offsets:
                if owned := current.get((event.client, partition)):
                    owned.commits.append(event)
    return ownerships


def _check_handovers(partition: int, ownerships: list[_Ownership]) -> Iterator[Anomaly]:
    """Compare each owner with the one before it.

    A member may believe that it owns a partition after the coordinator has removed it. So only an accepted commit
    proves an ownership.
    """
    last: CommitOp | None = None
    floor = 0
    for owned in ownerships:
        assign, poll = owned.assign, owned.first_poll
        accepted = [commit for commit in owned.commits if commit.status == "ok"]
        if last is not None and accepted and last.start > assign.time:
            text = f"{last.client} committed partition {partition} after it was assigned to {assign.client}"
            yield Anomaly("overlapping-owners", last.time, text, (assign, last, accepted[0]))
        if last is not None and poll is not None and last.time <= assign.time and poll.records[0][1] < floor:
            text = (
                f"{assign.client} started partition {partition} at offset {poll.records[0][1]}, although "
                f"{last.offsets[partition]} was committed"
            )
            yield Anomaly("lost-commit", poll.time, text, (last, assign, poll))
        if accepted:
            last = accepted[-1]
            late = [
                commit
                for commit in owned.commits
                if commit.status == "info" or commit.time - commit.start > RETRIED_AFTER_S
            ]
            floor = min(commit.offsets[partition] for commit in (last, *late))
