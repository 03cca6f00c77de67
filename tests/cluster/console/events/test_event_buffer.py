"""Events stay bounded, are the same on all nodes, and name only what the caller may see."""

from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import pytest

from ottla.cluster.console.events.cluster_event import PARTITIONS_LISTED, ClusterEvent, EventPartition
from ottla.cluster.console.events.event_buffer import EVENTS_MAX, LISTED_MAX, EventBuffer
from ottla.cluster.console.events.event_routes import EventRoutes, EventsRequest, FailoversRequest
from ottla.cluster.console.events.metadata_events import MetadataEvents
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.authorization.requirements import CLUSTER, TOPIC
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.kraft.metadata.acls import Operation
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata.records import PartitionChange, PartitionRecord, Topic
from ottla.kraft.metadata_cache import AppliedEntry, MetadataCache
from tests.cluster.security.authentication.logins_lab import WallLoopClock
from tests.cluster.security.authorization.secured import allow
from tests.support.authorizers import image_of, loaded

TOPIC_ID = UUID(int=1)


def image_with(partitions: int) -> MetadataImage:
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay(Topic(name="orders", topic_id=TOPIC_ID))
    for number in range(partitions):
        delta.replay(PartitionRecord(topic_id=TOPIC_ID, partition=number, replicas=(1, 2), isr=(1, 2), leader=1))
    return delta.apply(1, 1)


def changed(offset: int, partitions: range, **fields: Any) -> AppliedEntry:
    changes = [PartitionChange(topic_id=TOPIC_ID, partition=each, partition_epoch=1, **fields) for each in partitions]
    return AppliedEntry(offset, 1, changes)


def test_failovers_of_ten_thousand_partitions_are_counted_but_displace_no_other_kind() -> None:
    buffer, image = EventBuffer(), image_with(10_000)
    buffer.add_event(ClusterEvent(0, "quorum_role", 2))
    finder = MetadataEvents(image, 2, 1)
    for first in range(0, 10_000, 500):
        for event in finder.events_of(changed(2 + first, range(first, first + 500), leader=2, isr=(2,))):
            buffer.add_event(event)
    moves = buffer.events_by_time(["leader_change"])
    assert {len(each.partitions) for each in moves} == {PARTITIONS_LISTED}
    assert sum(each.count for each in moves) == 10_000
    for number in range(2 * EVENTS_MAX):
        buffer.add_event(ClusterEvent(2 + number, "isr_shrink", 2, offset=100 + number, partitions=moves[0].partitions))
    shrinks = buffer.events_by_time(["isr_shrink"])
    assert (len(shrinks), sum(len(each.partitions) for each in shrinks)) == (EVENTS_MAX, LISTED_MAX)
    assert (shrinks[-1].time_ms, len(shrinks[-1].partitions)) == (1 + 2 * EVENTS_MAX, PARTITIONS_LISTED)
    assert buffer.complete_after_ms(["isr_shrink"]) == shrinks[0].time_ms - 1
    assert buffer.events_by_time()[0].kind == "quorum_role"


def test_an_entry_is_compared_with_the_entries_that_were_applied_with_it() -> None:
    finder = MetadataEvents(image_with(1), 2, 0)
    entries = changed(2, range(1), isr=(1,)), changed(3, range(1), isr=(1, 2))
    found = [(event.kind, event.broker, event.offset) for each in entries for event in finder.events_of(each)]
    assert found == [("isr_shrink", 2, 2), ("isr_expand", 2, 3)]


def test_the_earliest_report_of_an_entry_is_kept_and_a_known_one_is_not_passed_on_again() -> None:
    buffer = EventBuffer()
    late, early = (ClusterEvent(time_ms, "fenced", node, 1, offset=7) for node, time_ms in ((2, 900), (3, 100)))
    buffer.add_event(late)
    buffer.add_event(early)
    sequence = buffer.sequence
    buffer.add_event(early)
    buffer.add_event(late)
    assert buffer.events_by_time() == [early]
    assert buffer.events_after(sequence) == []


async def test_events_and_failovers_name_only_topics_that_the_caller_may_describe() -> None:
    async def refresh_buffer() -> list[int]:
        return []

    buffer = EventBuffer()
    partitions = EventPartition("orders", 0, 2, 1), EventPartition("salaries", 0, 2, 1)
    buffer.add_event(ClusterEvent(5, "fenced", 2, 1, offset=7))
    buffer.add_event(ClusterEvent(6, "takeover", 2, 1, partitions=partitions))
    acls = [allow(Operation.DESCRIBE, CLUSTER), allow(Operation.DESCRIBE, TOPIC, "orders")]
    exchange = cast("Any", SimpleNamespace(buffer=buffer, refresh_buffer=refresh_buffer))
    metadata = MetadataCache(image_of(acls))
    routes = EventRoutes(exchange, metadata, loaded(metadata), WallLoopClock(), 1500)
    caller = Caller(ANONYMOUS, "::1", "", "")
    for shown in (
        await routes.list_events(caller, EventsRequest()),
        await routes.list_failovers(caller, FailoversRequest()),
    ):
        assert "orders" in repr(shown)
        assert "salaries" not in repr(shown)
    with pytest.raises(AuthorizationError):
        await routes.list_events(caller._replace(principal="User:eve"), EventsRequest())
