"""Traces a key: lists its scheduled records, finds its latest ones, and asks the groups about them."""

import asyncio
from collections.abc import Mapping, Sequence
from heapq import merge
from itertools import islice

from ottla.client.administration import topics
from ottla.client.administration.calls import AdminCalls
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError
from ottla.client.group_lookup import OFFSETS_TOPIC, list_groups
from ottla.client.key_trace.group_facts import ANSWER_S, GroupSurvey
from ottla.client.key_trace.key_search import PartitionSearch, byte_shares
from ottla.client.key_trace.log_reading import or_unknown
from ottla.client.key_trace.results import JobStatus, KeyTrace, TracedRecord, UnknownGroups
from ottla.client.key_trace.states import KeyOffsets, Unknown, decide_states
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.client.scheduled_pages import filled_page
from ottla.common.clock import wall_ms
from ottla.common.concurrency import map_at_once
from ottla.v1 import admin_pb2

RECORDS, RECORDS_MAX = 10, 100
SCAN_BYTES = 64 << 20
LOG_SHARE = 4
"""Each retry log and dead-letter topic gets this fraction of the bytes for the topic."""
STEP_S = 15.0
"""For the search, and again for the groups. It grows with the bytes beyond SCAN_BYTES."""
GROUPS_MAX = 500
AT_ONCE = 8

type Statuses = dict[tuple[int, int], JobStatus]
"""By partition and offset."""


async def trace_key(
    calls: AdminCalls,
    topic: str,
    key: bytes | str,
    *,
    groups: Sequence[str],
    partition: int | None,
    before_offset: int | None,
    max_records: int,
    scan_bytes: int,
) -> KeyTrace:
    """See `Admin.trace_key`."""
    _check_arguments(key, groups, partition, before_offset, max_records, scan_bytes)
    key, view = key.encode() if isinstance(key, str) else key, calls.view
    (described,) = await topics.topics(calls, [topic], catch_up=False)
    await view.refresh([topic])
    if absence := view.absence(topic, partition or 0):
        raise absence
    # Before the search, so that a record which becomes due meanwhile is shown twice, instead of not at all.
    listed_by_s = asyncio.get_running_loop().time() + ANSWER_S
    waiting = await or_unknown(filled_page(view, topic, key, max_records), listed_by_s)
    shares = byte_shares(described, key, scan_bytes) if partition is None else {partition: scan_bytes}
    searches = [
        PartitionSearch(view, TopicPartition(topic, number), key, max_records, share)
        for number, share in shares.items()
    ]
    deadline_s = _deadline_s(scan_bytes)
    await map_at_once(lambda search: search.run(before_offset, deadline_s), searches, AT_ONCE)
    # Within a partition, the offsets decide the order: a producer may choose any timestamp.
    newest = merge(*(search.latest for search in searches), key=lambda record: -record.timestamp_ms)
    records = list(islice(newest, max_records))[::-1]
    found = {search.partition: search.found for search in searches}
    statuses, unknown = await _ask_groups(calls, described, groups, found, records, scan_bytes) if records else ({}, [])
    traced = KeyTrace(
        topic=topic,
        key=key,
        records=tuple(
            TracedRecord(record, {group: each[record.partition, record.offset] for group, each in statuses.items()})
            for record in records
        ),
        older_records=sum(len(each.offsets) for each in found.values()) - len(records),
        unsearched=tuple(part for search in searches for part in search.unsearched()),
        unknown_groups=tuple(unknown),
    )
    if isinstance(waiting, Unknown):
        return traced._replace(scheduled=None, scheduled_unknown_because=waiting.reason)
    return traced._replace(scheduled=tuple(waiting.records), more_scheduled=bool(waiting.next_page_token))


def _check_arguments(
    key: object,
    groups: Sequence[str],
    partition: int | None,
    before_offset: int | None,
    max_records: int,
    scan_bytes: int,
) -> None:
    if not isinstance(key, bytes | str):
        raise TypeError(f"the key {key!r:.60} is {type(key).__name__}: pass bytes or str")
    if isinstance(groups, str):
        raise TypeError(f"groups={groups!r} is one str: pass a list of names")
    if not 1 <= max_records <= RECORDS_MAX:
        raise ClientError(f"max_records={max_records} is invalid: use 1 to {RECORDS_MAX}")
    if scan_bytes < 1:
        raise ClientError(f"scan_bytes={scan_bytes} is invalid: use at least 1")
    if before_offset is not None and (partition is None or before_offset < 0):
        raise ClientError(f"before_offset={before_offset} is invalid: use 0 or more, and name its partition")


def _deadline_s(scan_bytes: int) -> float:
    return asyncio.get_running_loop().time() + STEP_S * max(scan_bytes / SCAN_BYTES, 1)


async def _ask_groups(
    calls: AdminCalls,
    topic: admin_pb2.Topic,
    named: Sequence[str],
    found: Mapping[TopicPartition, KeyOffsets],
    records: Sequence[ConsumerRecord],
    scan_bytes: int,
) -> tuple[dict[str, Statuses], list[UnknownGroups]]:
    """Return the statuses in each group that reads the topic, and the groups about which nothing is known."""
    shown: dict[TopicPartition, list[int]] = {}
    for record in records:
        shown.setdefault(TopicPartition(record.topic, record.partition), []).append(record.offset)
    names, unknown = (sorted(set(named)), []) if named else await _all_groups(calls.view)
    if len(names) > GROUPS_MAX:
        unknown.append(UnknownGroups(tuple(names[GROUPS_MAX:]), f"a trace asks {GROUPS_MAX} groups, so name some"))
    deadline_s = _deadline_s(scan_bytes)

    async def ask(group: str) -> Statuses | Unknown:
        facts = await GroupSurvey(calls, group, topic, max(scan_bytes // LOG_SHARE, 1), deadline_s).facts(shown)
        if isinstance(facts, Unknown):
            return facts
        return {
            (at.partition, offset): status
            for at in facts
            for offset, status in zip(shown[at], decide_states(found[at], shown[at], facts[at], wall_ms()), strict=True)
        }

    statuses, failed = dict[str, Statuses](), dict[str, list[str]]()
    for group, answer in zip(names, await map_at_once(ask, names[:GROUPS_MAX], AT_ONCE), strict=False):
        if isinstance(answer, Unknown):
            failed.setdefault(answer.reason, []).append(group)
        elif answer:
            statuses[group] = answer
        elif named:
            failed.setdefault(f"no offset and no member in {topic.name}", []).append(group)
    return statuses, [*unknown, *(UnknownGroups(tuple(each), reason) for reason, each in failed.items())]


async def _all_groups(view: ClusterView) -> tuple[list[str], list[UnknownGroups]]:
    listed = await or_unknown(list_groups(view, (), ()), _deadline_s(SCAN_BYTES))
    if isinstance(listed, Unknown):
        return [], [UnknownGroups((), f"{listed.reason}; a group that you name is asked without this list")]
    # No node lists the groups that have no coordinator.
    await view.refresh([OFFSETS_TOPIC])
    offsets = view.topics.get(OFFSETS_TOPIC)
    has_orphans = offsets is not None and any(leader.node_id < 0 for leader in offsets.leaders)
    unknown = [UnknownGroups((), f"a partition of {OFFSETS_TOPIC} has no leader, so its groups are not listed")]
    return [group.group_id for group in listed], unknown if has_orphans else []
