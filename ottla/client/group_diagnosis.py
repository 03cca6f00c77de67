"""Explains in sentences why a group makes no progress, the most important reason first. Pure."""

import shlex
from collections.abc import Callable, Iterable, Sequence

from ottla.client.group_facts import GroupFacts, PartitionFacts, TransactionFacts
from ottla.client.records import TopicPartition

REBALANCING = ("PreparingRebalance", "CompletingRebalance")
NAMES_SHOWN = 3
OLD_COMMIT_MS = 60_000
COMMITS_EVERY_S = 5
"""The default auto.commit.interval.ms of Kafka clients. A shorter measurement may see no commit of an active member."""


def diagnose(now: GroupFacts, earlier: GroupFacts | None = None) -> list[str]:
    """Return at least one sentence. `earlier`: a previous state of the group, to measure its progress."""
    return findings(now, earlier) or [_plain(now)]


def findings(now: GroupFacts, earlier: GroupFacts | None) -> list[str]:
    """Return the sentences of `diagnose`, but none for a group about which there is nothing special to say."""
    rules: list[Callable[[], Iterable[str]]] = [
        lambda: _no_members(now),
        lambda: _rebalancing(now),
        lambda: _assigning(now),
        lambda: _reconciling(now),
        lambda: _open_transactions(now),
        lambda: _retrying(now),
        lambda: _gone_topics(now),
        lambda: _leaderless(now),
        lambda: _beyond_end(now),
        lambda: _before_start(now),
        lambda: _unread(now),
        lambda: _never_committed(now),
        lambda: progress_findings(now, earlier),
        lambda: _idle_members(now),
        lambda: _at_the_end(now),
    ]
    return [sentence for rule in rules for sentence in rule()]


def _no_members(now: GroupFacts) -> Iterable[str]:
    if now.members or now.state not in ("Empty", "Dead"):
        return
    since = _state_age(now)
    if not any(each.committed >= 0 for each in now.partitions):
        yield f"The group has no members{since} and no committed offsets."
    elif now.lag:
        yield (
            f"The group has no members{since}, and its lag is {_records(now.lag)}. Start a consumer with "
            f"group id {now.group_id}."
        )
    elif now.known_lag is None:
        yield f"The group has no members{since}, and its lag is unknown."
    else:
        yield f"The group has no members{since}, and no lag."


def _rebalancing(now: GroupFacts) -> Iterable[str]:
    if now.state not in REBALANCING:
        return
    since, alone = _state_age(now), len(now.members) == 1
    if now.state == "CompletingRebalance":
        joined = (
            "its only member has joined and must send the assignment"
            if alone
            else f"all {_members(len(now.members))} have joined and wait for the group leader's assignment"
        )
        yield f"The group is rebalancing{since}: {joined}."
    else:
        awaited = "its only member" if alone else f"every one of {_members(len(now.members))}"
        yield (
            f"The group is rebalancing{since}: it waits for {awaited} to rejoin. One that does not poll blocks the "
            f"others until its max.poll.interval.ms is over; one that died, until its "
            f"session.timeout.ms is over."
        )


def _assigning(now: GroupFacts) -> Iterable[str]:
    if now.state == "Assigning":
        yield (
            f"The group epoch is {now.epoch}, the assignment epoch {now.assignment_epoch}: the next heartbeat "
            f"of a member updates the assignment."
        )


def _reconciling(now: GroupFacts) -> Iterable[str]:
    if now.state != "Reconciling":
        return
    holding = [(each, sorted(set(each.partitions) - set(each.target or ()))) for each in now.members]
    for member, extra in holding:
        if extra:
            yield (
                f"Member {member.instance_id or member.member_id} at {member.host.lstrip('/')} must revoke "
                f"{_listed([_name(each) for each in extra])} before others get them."
            )
    behind = [each for each in now.members if each.epoch < now.assignment_epoch]
    if behind and not any(extra for _, extra in holding):
        names = _listed([each.instance_id or each.member_id for each in behind])
        yield f"{names} {_has_or_have(behind)} not received epoch {now.assignment_epoch} yet."


def _open_transactions(now: GroupFacts) -> Iterable[str]:
    waiting: dict[object, tuple[TransactionFacts, list[PartitionFacts]]] = {}
    for position in now.partitions:
        if (transaction := position.waits_for) is not None:
            key = transaction.transactional_id or transaction, transaction.topic == position.where.topic
            waiting.setdefault(key, (transaction, []))[1].append(position)
    oldest_first = sorted(waiting.values(), key=lambda pair: -pair[0].age_ms)
    for transaction, positions in oldest_first[:NAMES_SHOWN]:
        is_pending = transaction.topic != positions[0].where.topic
        effect = "the group's next offsets are part of" if is_pending else "read_committed consumers wait for"
        yield f"{_named(positions)}: {effect} {_transaction_text(transaction)}"
    if others := [position for _, positions in oldest_first[NAMES_SHOWN:] for position in positions]:
        yield f"{_named(others)} {_is_or_are(others)} held up by newer transactions."


def _transaction_text(transaction: TransactionFacts) -> str:
    name, age = transaction.transactional_id, _span(transaction.age_ms)
    producer = f" of producer {transaction.producer_id}" if transaction.producer_id >= 0 else ""
    if transaction.hanging:
        return (
            f"a hanging transaction{producer}, open for at least {age}. No coordinator will end it: "
            f"`ottla transactions abort --topic {transaction.topic} --partition {transaction.partition} "
            f"--start-offset {transaction.start_offset}` does."
        )
    if not name:
        return (
            f"a transaction{producer}, open for at least {age}. You may not describe its transactional id, or its "
            "coordinator has not reported it."
        )
    if name.startswith("__publish/"):
        return f"an all-or-nothing publish{producer}, open for {age}. It times out within seconds."
    # The producer chooses the id, and the operator may paste the command into a shell.
    name = shlex.quote(name.replace("`", "?"))
    return (
        f"transaction {name}{producer}, open for {age}. `ottla transactions describe {name}` shows its state and "
        "its timeout."
    )


def _retrying(now: GroupFacts) -> Iterable[str]:
    waiting, due_ms, is_outage = now.retries
    if not waiting:
        return
    when = f", the next in {_span(due_ms - now.now_ms)}" if due_ms > now.now_ms else ""
    yield (
        f"{_records(waiting)} {'is' if waiting == 1 else 'are'} waiting for a retry{when}: "
        f"`ottla retries list {now.group_id}` says why."
    )
    if is_outage:
        yield "Its handlers fail for many keys. This is treated as an outage: they pause, and attempts do not count."


def _gone_topics(now: GroupFacts) -> Iterable[str]:
    topics = sorted({each.where.topic for each in now.partitions if not each.exists})
    if topics:
        yield (
            f"{_listed(topics)} {_is_or_are(topics)} deleted, but offsets remain: "
            f"`ottla groups delete-offsets {now.group_id} {_options(topics)}` deletes them."
        )


def _options(topics: Sequence[str]) -> str:
    return " ".join(f"--topic {topic}" for topic in topics)


def _leaderless(now: GroupFacts) -> Iterable[str]:
    found = [each for each in now.partitions if each.exists and each.leader < 0]
    if found:
        yield (
            f"{_named(found)} {_has_or_have(found)} no leader and cannot be read: "
            "see `ottla topics describe --unavailable`."
        )


def _beyond_end(now: GroupFacts) -> Iterable[str]:
    found = [each for each in now.partitions if 0 <= each.end < each.committed]
    topics = sorted({each.where.topic for each in found})
    if found:
        yield (
            f"{_named(found)}: the committed offset {found[0].committed} is beyond the end {found[0].end}. The topic "
            f"was recreated or records were lost. Consumers continue by their auto.offset.reset or, if all were "
            f"stopped, after `ottla groups reset-offsets {now.group_id} {_options(topics)} --to-earliest --execute`."
        )


def _before_start(now: GroupFacts) -> Iterable[str]:
    found = [each for each in now.partitions if 0 <= each.committed < each.start]
    if found:
        lost = sum(each.start - each.committed for each in found)
        yield (
            f"{_named(found)}: the committed offset {found[0].committed} is before the start {found[0].start}: "
            f"retention has deleted {_records(lost)} before they were read. Consumers use their auto.offset.reset."
        )


def _unread(now: GroupFacts) -> Iterable[str]:
    if now.state != "Stable":
        return
    found = [each for each in now.partitions if each.member is None and each.exists and each.lag]
    if found:
        waiting = _records(sum(each.lag or 0 for each in found))
        yield (
            f"No member reads {_named(found)}, where {waiting} wait: the group has "
            f"committed offsets there, but is no longer subscribed."
        )


def _never_committed(now: GroupFacts) -> Iterable[str]:
    if now.state != "Stable":
        return
    found = [
        each
        for each in now.partitions
        if each.member is not None
        and each.committed < 0
        and each.end > max(each.start, each.next_record, 0)
        and each.waits_for is None
    ]
    if found:
        yield (
            f"{_named(found)} {_has_or_have(found)} a member and records, but no committed offset: the members do "
            f"not commit (check enable.auto.commit), are paused, or are still processing their first record."
        )


def progress_findings(now: GroupFacts, earlier: GroupFacts | None) -> Iterable[str]:
    """Yield those sentences of `findings` that say how fast the group commits, or that it does not."""
    if now.state != "Stable" or not any(each.lag and each.waits_for is None for each in now.partitions):
        return
    stuck = [each for each in now.partitions if each.member is not None and each.lag and each.waits_for is None]
    if earlier is not None and now.now_ms > earlier.now_ms:
        before = {each.where: each.committed for each in earlier.partitions}
        stuck = [each for each in stuck if before.get(each.where) == each.committed]
    old = [each for each in stuck if 0 <= each.committed_ms <= now.now_ms - OLD_COMMIT_MS]
    if earlier is not None and now.now_ms > earlier.now_ms:
        yield from _rates(now, earlier, is_explained=bool(old))
    if old:
        worst = min(old, key=lambda each: each.committed_ms)
        where = f" of {_name(worst.where)}" if len(old) > 1 else ""
        yield (
            f"{_named(old)}: the last commit is {_span(now.now_ms - worst.committed_ms)} old although records wait: "
            f"{_member_text(worst)} is stuck at offset {worst.committed}{where}, paused, or slow."
        )


def _rates(now: GroupFacts, earlier: GroupFacts, *, is_explained: bool) -> Iterable[str]:
    """is_explained: another sentence already explains why nothing is committed."""
    seconds = (now.now_ms - earlier.now_ms) / 1000
    before = {each.where: each for each in earlier.partitions}
    pairs = [
        (before[each.where], each)
        for each in now.partitions
        if each.where in before and each.lag is not None and before[each.where].lag is not None
    ]
    read = sum(max(new.committed - old.committed, 0) for old, new in pairs)
    came = sum(max(new.end - old.end, 0) for old, new in pairs)
    if read == 0:
        if pairs and not is_explained:
            yield _unmoved(now, seconds, came / seconds)
    elif came > read:
        yield (
            f"The lag of {_records(now.lag)} grows: {came / seconds:.0f} records per second arrive, "
            f"{read / seconds:.0f} are committed. You can add members up to the number of "
            f"partitions ({len(now.partitions)})."
        )
    elif read > came:
        left_s = now.lag / ((read - came) / seconds)
        yield (
            f"The group is catching up: the lag is {_records(now.lag)}, {read / seconds:.0f} per second are committed, "
            f"{came / seconds:.0f} arrive; about {_span(int(left_s * 1000))} left."
        )


def _unmoved(now: GroupFacts, seconds: float, came: float) -> str:
    """Explain why nothing was committed between two measurements."""
    found = f"{_waits(now)}, {came:.0f} per second arrive, and nothing was committed within {seconds:.0f} s"
    why = "processing their records, paused, or do not commit"
    if seconds > COMMITS_EVERY_S:
        return f"{found}: the members are {why}."
    return (
        f"{found}, but members commit only every {COMMITS_EVERY_S} s by default. If --sample-s "
        f"{2 * COMMITS_EVERY_S} shows no commit either, the members are {why}."
    )


def _idle_members(now: GroupFacts) -> Iterable[str]:
    idle = [each for each in now.members if not each.partitions]
    if now.state == "Stable" and idle and now.partitions:
        read = sum(each.member is not None for each in now.partitions)
        names = _listed([each.instance_id or each.member_id for each in idle])
        yield (
            f"{names} {_has_or_have(idle)} no partition: {_members(len(now.members))} share {read}. "
            "Add partitions or remove members."
        )


def _at_the_end(now: GroupFacts) -> Iterable[str]:
    known = [each for each in now.partitions if each.lag is not None]
    if now.state == "Stable" and known and len(known) == len(now.partitions) and not now.lag:
        yield "The group has no lag."


def _waits(now: GroupFacts) -> str:
    count = sum(bool(each.lag) for each in now.partitions)
    verb, places = "waits" if now.lag == 1 else "wait", "partition" if count == 1 else "partitions"
    return f"{_records(now.lag)} {verb} in {count} {places}"


def _plain(now: GroupFacts) -> str:
    if now.state != "Stable":
        return f"The group is {now.state}."
    if not now.partitions:
        return (
            f"{_members(len(now.members))}, but no partition: the subscribed topics do not exist or have no partitions."
        )
    return f"The group reads: {_waits(now)}."


def _state_age(now: GroupFacts) -> str:
    if now.since_ms < 0 or now.now_ms < now.since_ms:
        return ""
    return f" (for {_span(now.now_ms - now.since_ms)})"


def _span(milliseconds: int) -> str:
    seconds = milliseconds // 1000
    for size, unit in ((86_400, "d"), (3_600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"


def _member_text(each: PartitionFacts) -> str:
    assert each.member is not None
    member = each.member
    return f"member {member.instance_id or member.member_id} at {member.host.lstrip('/')}"


def _named(found: Sequence[PartitionFacts]) -> str:
    return _listed([_name(each.where) for each in found])


def _name(where: TopicPartition) -> str:
    return f"{where.topic}-{where.partition}"


def _listed(names: Sequence[str]) -> str:
    shown = ", ".join(names[:NAMES_SHOWN])
    more = len(names) - NAMES_SHOWN
    return shown if more <= 0 else f"{shown} and {more} more"


def _records(count: int) -> str:
    return f"{count} record" if count == 1 else f"{count} records"


def _members(count: int) -> str:
    return f"{count} member" if count == 1 else f"{count} members"


def _has_or_have(found: Sequence[object]) -> str:
    return "has" if len(found) == 1 else "have"


def _is_or_are(found: Sequence[object]) -> str:
    return "is" if len(found) == 1 else "are"
