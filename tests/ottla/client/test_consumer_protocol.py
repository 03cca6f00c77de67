"""Classic member metadata is decoded as kafka-python encodes it."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kafka.protocol.consumer.metadata import ConsumerProtocolAssignment, ConsumerProtocolSubscription

from ottla.client import consumer_protocol as ours
from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition
from ottla.wire.consumer_protocol import ConsumerProtocolAssignment as OurAssignment
from ottla.wire.consumer_protocol import ConsumerProtocolSubscription as OurSubscription
from ottla.wire.consumer_protocol import SubscribedPartitions, write


def _partitions(topics: dict[str, list[int]]) -> tuple[SubscribedPartitions, ...]:
    return tuple(SubscribedPartitions(topic=topic, partitions=tuple(found)) for topic, found in topics.items())


TOPICS = st.text("abcö.-_", min_size=1, max_size=6)
GROUPED = st.dictionaries(TOPICS, st.lists(st.integers(0, 2**31 - 1), max_size=4, unique=True), max_size=4)
SUBSCRIPTIONS = st.builds(
    OurSubscription,
    topics=st.lists(TOPICS, max_size=4, unique=True).map(tuple),
    user_data=st.none() | st.binary(max_size=8),
    owned_partitions=GROUPED.map(_partitions),
    generation_id=st.integers(-1, 2**31 - 1),
    rack_id=st.none() | st.text("rack", max_size=4),
)
VERSIONS = st.integers(0, 3)


@given(SUBSCRIPTIONS, VERSIONS)
def test_subscriptions_are_kafkas_bytes(wanted: OurSubscription, version: int) -> None:
    kind = ConsumerProtocolSubscription
    theirs = kind(
        version=version,
        topics=list(wanted.topics),
        user_data=wanted.user_data,
        owned_partitions=[
            kind.TopicPartition(topic=each.topic, partitions=list(each.partitions)) for each in wanted.owned_partitions
        ],
        generation_id=wanted.generation_id,
        rack_id=wanted.rack_id,
    ).encode(version=version)
    data = write(wanted, version)
    assert data[2:] == theirs[-len(data) + 2 :]
    assert data[:2] == version.to_bytes(2, "big")
    found = ours.decode_subscription(data)
    assert found.topics == wanted.topics
    assert found.owned_partitions == (wanted.owned_partitions if version >= 1 else ())


@given(GROUPED, VERSIONS)
def test_assignments_are_kafkas_bytes(topics: dict[str, list[int]], version: int) -> None:
    theirs = ConsumerProtocolAssignment(
        version=version,
        assigned_partitions=[
            ConsumerProtocolAssignment.TopicPartition(topic=topic, partitions=found) for topic, found in topics.items()
        ],
        user_data=None,
    ).encode(version=version)
    data = write(OurAssignment(assigned_partitions=_partitions(topics)), version)
    assert data[2:] == theirs[-len(data) + 2 :]
    assert ours.decode_assignment(data) == tuple(
        TopicPartition(topic, number) for topic, found in topics.items() for number in found
    )


def test_a_newer_version_is_read_as_the_newest_that_is_known() -> None:
    data = write(OurSubscription(topics=("a",), rack_id="r"), 3)
    later = (9).to_bytes(2, "big") + data[2:] + b"and more"
    assert ours.decode_subscription(later) == OurSubscription(topics=("a",), rack_id="r")


def test_empty_bytes_mean_no_partitions() -> None:
    assert ours.decode_assignment(b"") == ()


@given(st.binary(max_size=40))
def test_bytes_of_others_are_read_or_refused(data: bytes) -> None:
    for read in (ours.decode_subscription, ours.decode_assignment):
        with suppress(ClientError):
            read(data)


def test_a_count_that_is_not_there_is_refused() -> None:
    with pytest.raises(ClientError, match="not a ConsumerProtocolSubscription"):
        ours.decode_subscription(b"\0\1\x7f\xff\xff\xff")
