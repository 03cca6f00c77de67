"""Explains in sentences why a group makes no progress, the most important reason first. Pure."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from ottla.client.group_description import GroupDescription, PartitionDescription, TransactionDescription
from ottla.client.records import TopicPartition
from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.retries.core.partition_work import QueueLimit

REBALANCING = ("PreparingRebalance", "CompletingRebalance")
NAMES_SHOWN = 3
OLD_COMMIT_MS = 30_000
COMMITS_EVERY_S = 5
"""The default auto.commit.interval.ms of Kafka clients. A shorter measurement may see no commit of an active member."""
LIMITS: Mapping[str, str] = {
    QueueLimit.RANGES: "Too many jobs are finished out of order, so later ones wait until the oldest are.",
    QueueLimit.READ_AHEAD: "Jobs that wait for their keys fill the memory. In an app, raise max_buffer_bytes.",
    QueueLimit.UNFINISHED: "Too many jobs wait for a retry or for their keys: finish those, or use more partitions.",
    QueueLimit.MEMORY: "The group's unfinished jobs fill its share of a node: finish those, or give nodes more memory.",
    QueueLimit.LEASES: "Workers have the most jobs that Pull leases to one group: acknowledge those, or pull fewer.",
    QueueLimit.IN_PROGRESS: "It is the group's setting max.in.progress.",
    QueueLimit.RATE: "It is the group's setting max.deliveries.per.second.",
}


def diagnose(group: GroupDescription, earlier: GroupDescription | None = None) -> list[str]:
    """Return at least one sentence. `earlier`: a previous state of the group, to measure its progress."""
    return findings(group, earlier) or [_plain(group)]


def findings(group: GroupDescription, earlier: GroupDescription | None) -> list[str]:
    """Return the sentences of `diagnose`, but none for a group about which there is nothing special to say."""
    rules: list[Callable[[], Iterable[str]]] = [
        lambda: _paused(group),
        lambda: _ignoring_members(group),
        lambda: _no_members(group),
        lambda: _rebalancing(group),
        lambda: _assigning(group),
        lambda: _reconciling(group),
        lambda: _open_transactions(group),
        lambda: _limits(group),
        lambda: _retrying(group),
        lambda: _dead_letters(group),
        lambda: _unknown_jobs(group),
        lambda: _gone_topics(group),
        lambda: _leaderless(group),
        lambda: _beyond_end(group),
        lambda: _before_start(group),
        lambda: _unread(group),
        lambda: _never_committed(group),
        lambda: progress_findings(group, earlier),
        lambda: _set_limits(group),
        lambda: _idle_members(group),
        lambda: _at_the_end(group),
    ]
    if group.is_share:
        rules = [
            lambda: _no_members(group),
            lambda: _open_transactions(group),
            lambda: _leaderless(group),
            lambda: _share_partitions(group),
            lambda: _given_up(group),
            lambda: progress_findings(group, earlier),
            lambda: _at_the_end(group),
        ]
    return [sentence for rule in rules for sentence in rule()]


def _paused(group: GroupDescription) -> Iterable[str]:
    if (pause := group.controls.pause) is not None:
        end = (
            "without an end"
            if pause.until_ms is None
            else f"for another {_span(max(pause.until_ms - group.now_ms, 0))}"
        )
        yield (
            f"The group was paused by {pause.principal} {_span(max(group.now_ms - pause.since_ms, 0))} ago, {end}: "
            f"`{command_line('ottla groups resume {}', group.group_id)}` lets its workers get jobs again."
        )


def _ignoring_members(group: GroupDescription) -> Iterable[str]:
    controls = group.controls
    if not (names := controls.ignoring_members):
        return
    who = f"{counted(len(names), 'member')} ({_listed(names)})"
    if controls.max_deliveries_per_second or controls.max_in_progress:
        also = "" if controls.pause is None else " Consume and the handlers of release 0.7 or later follow its pause."
        yield f"The group's limits do not hold for {who}: only Pull follows them.{also}"
    else:
        yield (
            f"The group's {'purge' if controls.pause is None else 'pause'} does not hold for {who}: only Pull, Consume "
            "and the handlers of release 0.7 or later follow it."
        )


def _set_limits(group: GroupDescription) -> Iterable[str]:
    per_second, in_progress = group.controls.max_deliveries_per_second, group.controls.max_in_progress
    limits = [f"max.deliveries.per.second={per_second}"] * bool(per_second) + [f"max.in.progress={in_progress}"] * bool(
        in_progress
    )
    if limits:
        yield f"Pull is limited by {' and '.join(limits)}."


def _no_members(group: GroupDescription) -> Iterable[str]:
    if group.members or group.state not in ("Empty", "Dead"):
        return
    since = _state_age(group)
    if not group.is_share and not any(partition.committed >= 0 for partition in group.partitions):
        yield f"The group has no members{since} and no committed offsets."
    elif group.queue is not None and (ready := group.queue.figures.ready or 0) > group.lag:
        # Retries and redriven jobs lie before the committed offsets.
        yield f"The group has no members{since}, and {counted(ready, 'job is', 'jobs are')} ready. Start a worker."
    elif group.lag:
        yield (
            f"The group has no members{since}, and its lag is {counted(group.lag, 'record')}. Start a "
            f"{'share consumer' if group.is_share else 'consumer'} with group id {group.group_id}."
        )
    elif group.known_lag is None:
        yield f"The group has no members{since}, and its lag is unknown."
    else:
        yield f"The group has no members{since}, and no lag."


def _rebalancing(group: GroupDescription) -> Iterable[str]:
    if group.state not in REBALANCING:
        return
    since, alone = _state_age(group), len(group.members) == 1
    if group.state == "CompletingRebalance":
        joined = (
            "its only member has joined and must send the assignment"
            if alone
            else f"all {counted(len(group.members), 'member')} have joined and wait for the group leader's assignment"
        )
        yield f"The group is rebalancing{since}: {joined}."
    else:
        awaited = "its only member" if alone else f"all {counted(len(group.members), 'member')}"
        yield (
            f"The group is rebalancing{since}: it is waiting for {awaited} to rejoin. A member that does not poll "
            "blocks the others until its max.poll.interval.ms expires, and a dead member blocks them until its "
            "session.timeout.ms expires."
        )


def _assigning(group: GroupDescription) -> Iterable[str]:
    if group.state == "Assigning":
        yield (
            f"The group epoch is {group.epoch}, the assignment epoch {group.assignment_epoch}: the next heartbeat "
            f"of a member updates the assignment."
        )


def _reconciling(group: GroupDescription) -> Iterable[str]:
    if group.state != "Reconciling":
        return
    holding = [(member, sorted(set(member.partitions) - set(member.target or ()))) for member in group.members]
    for member, extra in holding:
        if extra:
            yield (
                f"Member {member.instance_id or member.member_id} at {member.host.lstrip('/')} must revoke "
                f"{_listed([_name(partition) for partition in extra])} before others get them."
            )
    behind = [member for member in group.members if member.epoch < group.assignment_epoch]
    if behind and not any(extra for _, extra in holding):
        names = _listed([member.instance_id or member.member_id for member in behind])
        yield f"{names} {_has_or_have(behind)} not received epoch {group.assignment_epoch} yet."


def _open_transactions(group: GroupDescription) -> Iterable[str]:
    waiting: dict[object, tuple[TransactionDescription, list[PartitionDescription]]] = {}
    for position in group.partitions:
        if (transaction := position.waits_for) is not None:
            key = transaction.transactional_id or transaction, transaction.topic == position.topic_partition.topic
            waiting.setdefault(key, (transaction, []))[1].append(position)
    oldest_first = sorted(waiting.values(), key=lambda pair: -pair[0].age_ms)
    for transaction, positions in oldest_first[:NAMES_SHOWN]:
        is_pending = transaction.topic != positions[0].topic_partition.topic
        effect = "the group's next offsets are part of" if is_pending else "read_committed consumers wait for"
        yield f"{_named(positions)}: {effect} {_transaction_text(transaction)}"
    if others := [position for _, positions in oldest_first[NAMES_SHOWN:] for position in positions]:
        yield f"{_named(others)} {_is_or_are(others)} held up by newer transactions."


def _transaction_text(transaction: TransactionDescription) -> str:
    name, age = transaction.transactional_id, _span(transaction.age_ms)
    producer = f" of producer {transaction.producer_id}" if transaction.producer_id >= 0 else ""
    if transaction.hanging:
        command = command_line(
            "ottla transactions abort --topic {} --partition {} --start-offset {}",
            transaction.topic,
            transaction.partition,
            transaction.start_offset,
        )
        return (
            f"a hanging transaction{producer}, open for at least {age}. No coordinator will end it: `{command}` does."
        )
    if not name:
        return (
            f"a transaction{producer}, open for at least {age}. You may not describe its transactional id, or its "
            "coordinator has not reported it."
        )
    if name.startswith("__publish/"):
        return f"an all-or-nothing publish{producer}, open for {age}. It times out within seconds."
    command = command_line("ottla transactions describe {}", name)
    return (
        f"transaction {name.replace('`', '?')}{producer}, open for {age}. `{command}` shows its state and its timeout."
    )


def _limits(group: GroupDescription) -> Iterable[str]:
    for limit in dict.fromkeys(partition.limit for partition in group.partitions if partition.limit):
        held = [partition for partition in group.partitions if partition.limit == limit]
        yield f'{_named(held)}: the limit "{limit}" keeps ready jobs from idle workers. {LIMITS.get(limit, "")}'.strip()


def _retrying(group: GroupDescription) -> Iterable[str]:
    in_retry_log, due_ms, is_outage = group.retries
    waiting = group.waiting_for_retry
    when = f", the next in {_span(due_ms - group.now_ms)}" if due_ms > group.now_ms else ""
    why = f": `{command_line('ottla retries list {}', group.group_id)}` says why" if in_retry_log else ""
    if waiting and not in_retry_log:
        why = (
            f": `{command_line('ottla retries list {}', group.group_id)}`"
            " shows only those that have failed three times, or wait for over five seconds"
        )
    if waiting:
        yield f"{counted(waiting, 'record is', 'records are')} waiting for a retry{when}{why}."
    if is_outage:
        yield (
            "Its handlers are failing for many keys. This is treated as an outage: they pause, and attempts do not "
            "count."
        )


def _dead_letters(group: GroupDescription) -> Iterable[str]:
    if group.queue is not None and (count := group.queue.dead_letters):
        yield (
            f"The group has {'at least ' * group.queue.may_have_more_dead_letters}{counted(count, 'dead letter')}: "
            f"`{command_line('ottla dead-letters list {}', group.group_id)}` says why."
        )


def _unknown_jobs(group: GroupDescription) -> Iterable[str]:
    if unknown := [each for each in group.partitions if each.queue is not None and each.queue.in_progress is None]:
        yield (
            f"The jobs in {_named(unknown)} are unknown until a member reports them, as after a failover. Nodes and "
            "apps before release 0.6 report none."
        )


def _given_up(group: GroupDescription) -> Iterable[str]:
    for partition in group.partitions:
        if offsets := ", ".join(map(str, partition.given_up)):
            yield (
                f"{_name(partition.topic_partition)}: the latest offsets that were given up at the delivery limit are "
                f"{offsets}. Their records stay in the topic."
            )


def _gone_topics(group: GroupDescription) -> Iterable[str]:
    topics = sorted({partition.topic_partition.topic for partition in group.partitions if not partition.exists})
    if topics:
        yield (
            f"{_listed(topics)} {_is_or_are(topics)} deleted, but offsets remain: "
            f"`{command_line('ottla groups delete-offsets {} --topic {}', group.group_id, topics)}` deletes them."
        )


def _leaderless(group: GroupDescription) -> Iterable[str]:
    leaderless = [partition for partition in group.partitions if partition.exists and partition.leader < 0]
    if leaderless:
        yield (
            f"{_named(leaderless)} {_has_or_have(leaderless)} no leader and cannot be read: "
            "see `ottla topics describe --unavailable`."
        )


def _beyond_end(group: GroupDescription) -> Iterable[str]:
    beyond = [partition for partition in group.partitions if 0 <= partition.end < partition.committed]
    topics = sorted({partition.topic_partition.topic for partition in beyond})
    if beyond:
        command = command_line(
            "ottla groups reset-offsets {} --topic {} --to-earliest --execute", group.group_id, topics
        )
        yield (
            f"{_named(beyond)}: the committed offset {beyond[0].committed} is beyond the end {beyond[0].end}. The "
            f"topic was recreated or records were lost. Consumers continue by their auto.offset.reset or, if all were "
            f"stopped, after `{command}`."
        )


def _before_start(group: GroupDescription) -> Iterable[str]:
    expired = [partition for partition in group.partitions if 0 <= partition.committed < partition.start]
    if expired:
        lost = sum(partition.start - partition.committed for partition in expired)
        yield (
            f"{_named(expired)}: the committed offset {expired[0].committed} is before the start {expired[0].start}: "
            f"retention or a trim has deleted {counted(lost, 'record')} before they were read. Consumers use their "
            "auto.offset.reset."
        )


def _unread(group: GroupDescription) -> Iterable[str]:
    if group.state != "Stable":
        return
    unread = [
        partition for partition in group.partitions if partition.member is None and partition.exists and partition.lag
    ]
    if unread:
        waiting = counted(sum(partition.lag or 0 for partition in unread), "record")
        yield (
            f"No member reads {_named(unread)}, where the lag is {waiting}: the group has committed offsets there, "
            "but is no longer subscribed."
        )


def _share_partitions(group: GroupDescription) -> Iterable[str]:
    if unknown := [partition for partition in group.partitions if partition.committed < 0 <= partition.leader]:
        yield f"The start offset of {_named(unknown)} is unavailable: see `ottla cluster check`."
    member_counts = group.member_counts
    unread = [
        partition for partition in group.partitions if partition.lag and not member_counts[partition.topic_partition]
    ]
    if unread and group.members:
        yield f"No member reads {_named(unread)}, where the lag is {sum(partition.lag or 0 for partition in unread)}."


def _never_committed(group: GroupDescription) -> Iterable[str]:
    if group.state != "Stable":
        return
    uncommitted = [
        partition
        for partition in group.partitions
        if partition.member is not None
        and partition.committed < 0
        and partition.end > max(partition.start, partition.next_record, 0)
        and partition.waits_for is None
    ]
    if uncommitted:
        yield (
            f"{_named(uncommitted)} {_has_or_have(uncommitted)} a member and records, but no committed offset: the "
            f"members do not commit (check enable.auto.commit), are paused, or are still processing their first record."
        )


def progress_findings(group: GroupDescription, earlier: GroupDescription | None) -> Iterable[str]:
    """Yield those sentences of `findings` that say how fast the group commits, or that it does not."""
    behind = [partition for partition in group.partitions if partition.is_waited_for and partition.waits_for is None]
    if group.state != "Stable" or not behind or group.controls.pause is not None:
        return
    stuck = [partition for partition in behind if partition.is_stuck]
    if earlier is not None and group.now_ms > earlier.now_ms:
        yield from _rates(group, earlier, is_explained=bool(stuck))
    if stuck:
        worst = min(stuck, key=lambda partition: partition.committed_ms)
        is_old = 0 <= worst.committed_ms <= group.now_ms - OLD_COMMIT_MS
        since = f"the last commit is {_span(group.now_ms - worst.committed_ms)} old"
        label = f" of {_name(worst.topic_partition)}" if len(stuck) > 1 else ""
        yield (
            f"{_named(stuck)}: {since if is_old else 'the commits do not advance'} although records are waiting: "
            f"{_member_text(worst)} is stuck at offset {worst.committed}{label}, paused, or slow."
        )


def _rates(group: GroupDescription, earlier: GroupDescription, *, is_explained: bool) -> Iterable[str]:
    """is_explained: another sentence already explains why nothing is committed."""
    seconds = (group.now_ms - earlier.now_ms) / 1000
    before = {partition.topic_partition: partition for partition in earlier.partitions}
    pairs = [
        (before[partition.topic_partition], partition)
        for partition in group.partitions
        if partition.topic_partition in before
        and partition.lag is not None
        and before[partition.topic_partition].lag is not None
    ]
    read = sum(max(new.committed + new.complete_count - old.committed - old.complete_count, 0) for old, new in pairs)
    arrived = sum(max(new.end - old.end, 0) for old, new in pairs)
    completed = "acknowledged" if group.is_share else "committed"
    if read == 0:
        if pairs and not is_explained:
            yield _unmoved(group, seconds, arrived / seconds)
    elif arrived > read:
        limit = "" if group.is_share else f" up to the number of partitions ({len(group.partitions)})"
        yield (
            f"The lag of {counted(group.lag, 'record')} is growing: {arrived / seconds:.0f} records per second "
            f"arrive, {read / seconds:.0f} are {completed}. You can add members{limit}."
        )
    elif read > arrived:
        left_s = group.lag / ((read - arrived) / seconds)
        yield (
            f"The group is catching up: the lag is {counted(group.lag, 'record')}, {read / seconds:.0f} per second are "
            f"{completed}, {arrived / seconds:.0f} arrive; about {_span(int(left_s * 1000))} left."
        )


def _unmoved(group: GroupDescription, seconds: float, arrived: float) -> str:
    """Explain why nothing was committed between two measurements."""
    if group.is_share:
        return (
            f"{_waits(group)}, and none was acknowledged within {seconds:.0f} s: the members are processing their "
            "records, release them, or do not poll. A record is delivered again when its lock expires."
        )
    if group.queue is not None:
        return f"{_waits(group)}, and none was finished within {seconds:.0f} s."
    observation = f"{_waits(group)}, {arrived:.0f} per second arrive, and nothing was committed within {seconds:.0f} s"
    why = "processing their records, paused, or do not commit"
    if seconds > COMMITS_EVERY_S:
        return f"{observation}: the members are {why}."
    return (
        f"{observation}, but members commit only every {COMMITS_EVERY_S} s by default. If --sample-s "
        f"{2 * COMMITS_EVERY_S} shows no commit either, the members are {why}."
    )


def _idle_members(group: GroupDescription) -> Iterable[str]:
    idle = [member for member in group.members if not member.partitions]
    if group.state == "Stable" and idle and group.partitions:
        read = sum(partition.member is not None for partition in group.partitions)
        names = _listed([member.instance_id or member.member_id for member in idle])
        yield (
            f"{names} {_has_or_have(idle)} no partition: {counted(len(group.members), 'member')} share {read}. "
            "Add partitions or remove members."
        )


def _at_the_end(group: GroupDescription) -> Iterable[str]:
    known = [partition for partition in group.partitions if partition.lag is not None]
    figures = None if group.queue is None else group.queue.figures
    if figures is not None and (figures.ready or figures.in_progress or figures.retries):
        return
    if group.state == "Stable" and known and len(known) == len(group.partitions) and not group.lag:
        yield "The group has no lag."


def _waits(group: GroupDescription) -> str:
    if group.queue is not None:
        ready, in_progress = group.queue.figures.ready, group.queue.figures.in_progress
        if ready is None or in_progress is None:
            return f"{counted(group.lag, 'job is', 'jobs are')} ready or in progress"
        return f"{counted(ready, 'job is', 'jobs are')} ready, {in_progress} in progress"
    count = sum(bool(partition.lag) for partition in group.partitions)
    return f"{counted(group.lag, 'record is', 'records are')} waiting in {counted(count, 'partition')}"


def _plain(group: GroupDescription) -> str:
    if group.state != "Stable":
        return f"The group is {group.state}."
    if not group.partitions:
        members = counted(len(group.members), "member")
        return f"{members}, but no partition: the subscribed topics do not exist or have no partitions."
    sentence = f"The group is consuming: {_waits(group)}."
    if group.queue is not None and (moved := (group.queue.figures.ready or 0) - group.lag) > 0:
        sentence += (
            f" Of the ready ones, the retry log has at least {moved:,}, which are no lag: they are due again, or wait "
            "for an earlier job of their key."
        )
    return sentence


def _state_age(group: GroupDescription) -> str:
    if group.since_ms < 0 or group.now_ms < group.since_ms:
        return ""
    return f" (for {_span(group.now_ms - group.since_ms)})"


def _span(milliseconds: int) -> str:
    seconds = milliseconds // 1000
    for size, unit in ((86_400, "d"), (3_600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"


def _member_text(partition: PartitionDescription) -> str:
    if (member := partition.member) is None:
        return "the group"
    return f"member {member.instance_id or member.member_id} at {member.host.lstrip('/')}"


def _named(partitions: Sequence[PartitionDescription]) -> str:
    return _listed([_name(partition.topic_partition) for partition in partitions])


def _name(topic_partition: TopicPartition) -> str:
    return f"{topic_partition.topic}-{topic_partition.partition}"


def _listed(names: Sequence[str]) -> str:
    shown = ", ".join(names[:NAMES_SHOWN])
    more = len(names) - NAMES_SHOWN
    return shown if more <= 0 else f"{shown} and {more} more"


def _has_or_have(subjects: Sequence[object]) -> str:
    return "has" if len(subjects) == 1 else "have"


def _is_or_are(subjects: Sequence[object]) -> str:
    return "is" if len(subjects) == 1 else "are"
