"""Topic metadata is encoded once and never served stale."""

from uuid import UUID

import pytest
from msgspec.structs import replace

from ottla.cluster.listeners.kafka.apis import topic_metadata_cache
from ottla.cluster.listeners.kafka.apis.topic_metadata_cache import TopicMetadataCache
from ottla.kraft.metadata.image import BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage
from ottla.wire.codec import decode, encode
from ottla.wire.messages.metadata import MetadataResponse, MetadataResponseTopic

LAST = 13
LED = PartitionRegistration(replicas=(1, 2, 3), isr=(1, 2, 3), leader=1, leader_epoch=4)
OPERATIONS_OMITTED = -(2**31)


def broker(node_id: int, *, fenced: bool = False) -> BrokerRegistration:
    return BrokerRegistration(node_id=node_id, broker_epoch=1, incarnation=UUID(int=1), listeners={}, fenced=fenced)


BROKERS = {node_id: broker(node_id) for node_id in (1, 2, 3)}


def image_of(*topics: TopicImage) -> MetadataImage:
    return MetadataImage(
        brokers=BROKERS,
        topics_by_id={each.topic_id: each for each in topics},
        topics_by_name={each.name: each for each in topics},
    )


def topic(name: str, *partitions: PartitionRegistration) -> TopicImage:
    return TopicImage(name, UUID(bytes=name.encode() * 16), dict(enumerate(partitions)))


def told(
    to: TopicMetadataCache, image: MetadataImage, name: str = "t", version: int = LAST, *, operations: bool = False
) -> MetadataResponseTopic:
    found = to.topic(
        image,
        image.topics_by_name[name],
        version,
        topic_metadata_cache.TOPIC_OPERATIONS if operations else OPERATIONS_OMITTED,
    )
    flexible = version >= MetadataResponse.FLEXIBLE
    answer = encode(MetadataResponse(topics=(found,)), version, flexible)
    (read,) = decode(MetadataResponse, version, flexible, memoryview(answer)).topics
    return read


def test_cached_and_uncached_responses_match_in_every_version() -> None:
    image = image_of(topic("t", LED, LED))
    to = TopicMetadataCache()
    for version in range(LAST + 1):
        for _ in range(2):
            assert told(to, image, version=version) == told(TopicMetadataCache(), image, version=version)


def test_unchanged_metadata_is_encoded_once() -> None:
    image = image_of(topic("t", LED), topic("u", LED))
    to = TopicMetadataCache()
    found = image.topics_by_name["t"]
    first = to.topic(image, found, LAST, OPERATIONS_OMITTED)
    to.topic(image, image.topics_by_name["u"], LAST, OPERATIONS_OMITTED)
    other = replace(image, topics_by_name={**image.topics_by_name}, offset=9)
    assert to.topic(other, found, LAST, OPERATIONS_OMITTED) is first


def test_a_new_leader_is_reported() -> None:
    to = TopicMetadataCache()
    assert told(to, image_of(topic("t", LED))).partitions[0].leader_id == 1
    moved = replace(LED, leader=2, leader_epoch=5)
    assert told(to, image_of(topic("t", moved))).partitions[0].leader_id == 2


def test_an_offline_broker_is_reported_although_the_topic_is_unchanged() -> None:
    to = TopicMetadataCache()
    image = image_of(topic("t", LED))
    assert told(to, image).partitions[0].offline_replicas == ()
    away = replace(image, brokers={**image.brokers, 3: broker(3, fenced=True)})
    assert told(to, away).partitions[0].offline_replicas == (3,)
    assert told(to, image).partitions[0].offline_replicas == ()


def test_authorized_operations_are_returned_on_request() -> None:
    to = TopicMetadataCache()
    image = image_of(topic("t", LED))
    for _ in range(2):
        plain = told(to, image).topic_authorized_operations
        asked = told(to, image, operations=True).topic_authorized_operations
        assert (plain, asked) == (OPERATIONS_OMITTED, topic_metadata_cache.TOPIC_OPERATIONS)


def test_the_cache_size_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_metadata_cache, "ENTRIES_MAX", 2)
    image = image_of(*(topic(name, LED) for name in "abcde"))
    to = TopicMetadataCache()
    for _ in range(2):
        for name in "abcde":
            assert told(to, image, name).name == name
            assert len(to._entries) <= 2


def test_leaders_are_those_of_the_newest_topics() -> None:
    to = TopicMetadataCache()
    assert to.leaders(image_of(topic("t", LED, replace(LED, leader=3)))) == {1, 3}
    assert to.leaders(image_of(topic("t", replace(LED, leader=2)))) == {2}
