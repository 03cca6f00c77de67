"""Fetched bytes become records, or an error with the offset to resume at."""

import random
from typing import Any
from unittest.mock import Mock

import pytest

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import UnreadableRecordsError
from ottla.client.fetching.partition_reader import PartitionReader
from ottla.client.records import TopicPartition
from ottla.v1 import log_pb2 as pb
from tests.storage.batches import batch
from tests.storage.poison import UNDECODABLE

POISONED, OTHER = TopicPartition("t", 0), TopicPartition("t", 1)


class Link:
    """A link that counts the bytes that the reader gives back."""

    node_id = 1

    def __init__(self) -> None:
        self.returned = 0

    def give_back(self, size: int) -> None:
        self.returned += size

    def unsubscribe(self, topic: str, partition: int) -> None:
        """Do nothing: this test double has no subscriptions."""


def placed(data: bytes, offset: int) -> bytes:
    """Return the batch with its base offset set, as a leader serves it."""
    return offset.to_bytes(8, "big") + data[8:]


@pytest.mark.parametrize("shape", UNDECODABLE)
def test_records_that_cannot_be_read_are_an_error_that_says_where_to_go_on(shape: str) -> None:
    nothing: Any = None
    reader = PartitionReader(
        ClusterView("127.0.0.1:1"), nothing, reset="error", max_buffer_bytes=1, rng=random.Random(1), committed=nothing
    )
    reader.assign([POISONED, OTHER], 0)
    link: Any = Link()
    sent = 0

    def came(where: TopicPartition, *batches: bytes) -> None:
        nonlocal sent
        reader.positions[where].link, reader.positions[where].subscription_id = link, 1
        data = b"".join(batches)
        sent += len(data)
        news = pb.PartitionFetched(topic="t", partition=where[1], batches=data, subscription_id=1)
        reader._fetched(link, news, len(data))

    bad = placed(UNDECODABLE[shape], 1)
    behind = 1 + int.from_bytes(bad[23:27], "big") + 1
    came(POISONED, batch(b"before"), bad, placed(batch(b"behind"), behind))
    came(OTHER, batch(b"other"))
    assert [record.value for record in reader.take_records(99) if record.key is None] == [b"before", b"other"]
    for _ in range(2):
        with pytest.raises(UnreadableRecordsError) as told:
            reader.raise_error()
        assert told.value.next_offset == behind
        assert reader.positions[POISONED].link is None
        assert reader.positions[POISONED].next_offset <= behind
        came(POISONED, bad)
        assert reader.take_records(99) == []
    reader.seek(POISONED, told.value.next_offset)
    came(POISONED, placed(batch(b"behind"), behind))
    assert [record.value for record in reader.take_records(99)] == [b"behind"]
    assert link.returned == sent


@pytest.mark.parametrize("restart", ["resume", "seek"])
def test_data_of_an_earlier_subscription_is_not_returned(restart: str) -> None:
    """The old data begins at a later offset, so the records in between would be skipped."""
    nothing: Any = None
    reader = PartitionReader(
        ClusterView("127.0.0.1:1"), nothing, reset="error", max_buffer_bytes=1, rng=random.Random(1), committed=nothing
    )
    reader.assign([OTHER], 0)
    link: Any = Link()

    def came(subscription_id: int, value: bytes, offset: int) -> None:
        data = placed(batch(value), offset)
        news = pb.PartitionFetched(topic="t", partition=OTHER[1], batches=data, subscription_id=subscription_id)
        news.next_offset = offset + 1
        reader._fetched(link, news, len(data))

    def subscribe(subscription_id: int) -> None:
        reader.positions[OTHER].link, reader.positions[OTHER].subscription_id = link, subscription_id

    subscribe(1)
    came(1, b"0", 0)
    came(1, b"1", 1)
    assert [record.value for record in reader.take_records(1)] == [b"0"]
    if restart == "resume":
        reader.pause(OTHER)
        came(1, b"2", 2)
        # Another partition needs the buffer, which ends the subscription.
        reader.assign([OTHER, POISONED], 0)
        reader.positions[POISONED].link = link
        assert reader.take_records(99) == []
        reader.resume(OTHER)
    else:
        reader.seek(OTHER, 0)
    subscribe(2)
    came(1, b"3", 3)
    start = reader.positions[OTHER].next_offset
    for offset in range(start, 3):
        came(2, b"%d" % offset, offset)
    assert [record.value for record in reader.take_records(99)] == [b"%d" % offset for offset in range(start, 3)]


@pytest.mark.parametrize("shares_buffer", [False, True])
def test_a_paused_partition_keeps_its_records_unless_another_one_needs_the_buffer(shares_buffer: bool) -> None:
    nothing: Any = None
    reader = PartitionReader(
        ClusterView("127.0.0.1:1"), nothing, reset="error", max_buffer_bytes=1, rng=random.Random(1), committed=nothing
    )
    paused, waiting = TopicPartition("t", 0), TopicPartition("t", 1)
    reader.assign([paused, waiting], 0)
    links: Any = Link(), Link()
    reader.positions[paused].link, reader.positions[paused].subscription_id = links[0], 1
    reader.positions[waiting].link = links[0 if shares_buffer else 1]
    for offset in range(3):
        news = pb.PartitionFetched(topic="t", partition=0, batches=placed(batch(b"x"), offset), subscription_id=1)
        reader._fetched(links[0], news, 100)
    reader.pause(paused)
    assert reader.take_records(99) == []
    assert links[0].returned == (300 if shares_buffer else 0)
    assert (reader.positions[paused].link is None) == shares_buffer
    reader.arrived.clear()
    reader.resume(paused)
    assert reader.arrived.is_set()
    assert [record.offset for record in reader.take_records(99)] == ([] if shares_buffer else [0, 1, 2])


def test_partitions_are_unsubscribed_in_an_order_that_does_not_depend_on_hashes() -> None:
    """Otherwise a seed of the simulator has another trace in each process."""
    nothing: Any = None
    reader = PartitionReader(
        ClusterView("127.0.0.1:1"), nothing, reset="error", max_buffer_bytes=1, rng=random.Random(1), committed=nothing
    )
    partitions, link = [TopicPartition("t", number) for number in range(20)], Mock()
    reader.assign(partitions, 0)
    for position in reader.positions.values():
        position.link = link
    reader.assign([], 0)
    assert [call.args for call in link.unsubscribe.call_args_list] == partitions
