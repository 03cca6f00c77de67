"""The warnings of `cluster check` about what is kept for too long, or was deleted too early."""

import asyncio
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice

from ottla.client.admin import Admin
from ottla.client.control_check import control_warnings
from ottla.client.errors import DENIALS, BrokerError, ClientError
from ottla.common.clock import wall_ms
from ottla.common.concurrency import map_at_once, run_to_their_ends
from ottla.common.disk_space import is_filling_up, space_advice
from ottla.common.wording import counted, human_size, listed
from ottla.errors import ErrorCode
from ottla.retries.topic_names import SUFFIXES
from ottla.v1 import admin_pb2, groups_pb2

IDLE_OFFSETS_MAX = 100_000
"""Coordinators keep all offsets in memory, and load them at each failover."""
CHECKED_GROUPS_MAX = 1000
"""Each group costs a request, so only the offsets of the most recently used ones are compared with the logs."""
CONCURRENT_REQUESTS = 8
NAMED_GROUPS_MAX = 5
GROUPS_WAIT_S = 3.0

LogStarts = Mapping[tuple[str, int], int]


async def disk_warnings(admin: Admin, log_dirs: Sequence[admin_pb2.DescribeLogDirsResponse]) -> list[str]:
    """Return a warning for each node whose disk fills up."""
    filling = [log_dir for log_dir in log_dirs if _fills_up(log_dir)]
    with_groups = await _topics_with_groups(admin) if filling else set()
    warnings = []
    for log_dir in filling:
        sizes, free_bytes = Counter[str](), log_dir.usable_bytes
        for log in log_dir.replicas:
            sizes[log.topic] += log.size_bytes if log.grows_without_limit else 0
        warnings.append(
            f"node {log_dir.node_id} has {human_size(free_bytes)} of disk space left "
            f"({free_bytes / log_dir.total_bytes:.0%}). {space_advice(sizes, with_groups)}"
        )
    return warnings


def _fills_up(log_dir: admin_pb2.DescribeLogDirsResponse) -> bool:
    logs_bytes = sum(log.size_bytes for log in log_dir.replicas)
    return is_filling_up(free_bytes=log_dir.usable_bytes, total_bytes=log_dir.total_bytes, logs_bytes=logs_bytes)


async def _topics_with_groups(admin: Admin) -> set[str]:
    """Return the users' topics in which groups are known to have positions. Coordinators may be down."""
    topics: set[str] = set()

    async def add_topics(group_id: str) -> None:
        topics.update(partition.topic for partition in (await admin.describe_queue(group_id)).partitions)

    with suppress(ClientError, TimeoutError):
        async with asyncio.timeout(GROUPS_WAIT_S):
            await map_at_once(add_topics, _most_recent(await admin.groups()), CONCURRENT_REQUESTS)
    return {topic for topic in topics if not topic.endswith(SUFFIXES)}


def _most_recent(groups: Sequence[groups_pb2.ListedGroup]) -> list[str]:
    by_recency = sorted(groups, key=lambda group: (group.HasField("idle_since_ms"), -group.idle_since_ms))
    return [group.group_id for group in by_recency[:CHECKED_GROUPS_MAX]]


async def group_warnings(admin: Admin, log_dirs: Sequence[admin_pb2.DescribeLogDirsResponse]) -> list[str]:
    """Return the warnings about the groups that the caller may describe. Raises ClientError."""
    groups = await admin.groups()
    starts = {
        (log.topic, log.partition): log.log_start_offset
        for log_dir in log_dirs
        for log in log_dir.replicas
        if log.leads and log.log_start_offset and not log.topic.startswith("__")
    }
    unread = await _deleted_unread(admin, groups, starts) if starts else {}
    return [*_unread_warnings(unread), *idle_offsets_warnings(groups), *control_warnings(groups, wall_ms())]


def idle_offsets_warnings(groups: Sequence[groups_pb2.ListedGroup]) -> Iterator[str]:
    """Yield a warning if groups without members have too many offsets."""
    idle = [group.offset_count for group in groups if group.HasField("idle_since_ms")]
    if sum(idle) > IDLE_OFFSETS_MAX:
        yield (
            f"{counted(len(idle), 'group')} without members {'has' if len(idle) == 1 else 'have'} "
            f"{counted(sum(idle), 'stored offset')}, which cost memory and slow down failovers: "
            "`ottla groups delete --idle-for 30d` lists the old ones, and asks before it deletes them"
        )


async def _deleted_unread(
    admin: Admin, groups: Sequence[groups_pb2.ListedGroup], starts: LogStarts
) -> dict[str, Counter[str]]:
    """Return, by group and topic, how many offsets lie between the committed ones and the starts of the logs."""
    waiting = iter(_most_recent(groups))
    unread: dict[str, Counter[str]] = {}

    async def check_groups() -> None:
        for group_id in waiting:
            try:
                offsets = await admin.group_offsets(group_id)
            except BrokerError as error:
                # The right to list all groups is not the right to see their offsets, and a group may be gone by now.
                if error.code in (*DENIALS, ErrorCode.GROUP_ID_NOT_FOUND):
                    continue
                raise
            for partition, committed in offsets.items():
                if committed is not None and (count := starts.get(partition, 0) - committed.offset) > 0:
                    unread.setdefault(group_id, Counter())[partition.topic] += count

    await run_to_their_ends(check_groups() for _ in range(CONCURRENT_REQUESTS))
    return unread


def _unread_warnings(unread: Mapping[str, Counter[str]]) -> Iterator[str]:
    for group_id in islice(sorted(unread), NAMED_GROUPS_MAX):
        # Transaction markers have offsets, too.
        count, topics = unread[group_id].total(), sorted(unread[group_id])
        yield (
            f"a retention or a trim has deleted up to {counted(count, 'record')} of {listed(topics[:3])}"
            f"{' and others' * (len(topics) > 3)} that the group {group_id!r} had not read"
        )
    if (more := len(unread) - NAMED_GROUPS_MAX) > 0:
        yield f"unread records were also deleted for {counted(more, 'more group')}"
