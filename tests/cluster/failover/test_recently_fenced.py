"""The fenced brokers that are still advertised."""

import asyncio
from unittest.mock import AsyncMock, Mock
from uuid import UUID

import pytest

from ottla.cluster.failover.recently_fenced import LISTED_MS, RecentlyFenced
from ottla.cluster.listeners.kafka.apis.metadata import KafkaMetadata
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.kraft.metadata.image import EMPTY_IMAGE, BrokerRegistration, MetadataImage
from ottla.kraft.metadata.records import BrokerEndpoint
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

OLD_S = 1000
"""The age of a connection that is older than every fencing."""
ORDERS = (MetadataRequestTopic(name="orders"),)


def image(**fenced: bool) -> MetadataImage:
    brokers = {
        int(name[1:]): BrokerRegistration(
            node_id=int(name[1:]),
            broker_epoch=1,
            incarnation=UUID(int=1),
            listeners={"KAFKA": BrokerEndpoint(name, 9092)},
            fenced=away,
        )
        for name, away in fenced.items()
    }
    return MetadataImage(brokers=brokers)


def test_a_fenced_broker_is_listed_for_a_minute_unless_it_returns() -> None:
    clock = SetClock()
    recent = RecentlyFenced(clock)
    both, one = image(b1=False, b2=False), image(b1=False, b2=True)
    recent.metadata_changed(EMPTY_IMAGE, both)
    assert recent.nodes(OLD_S) == set()
    recent.metadata_changed(both, one)
    assert recent.nodes(OLD_S) == {2}
    clock.seconds += LISTED_MS / 1000
    assert recent.nodes(OLD_S) == set()
    recent.metadata_changed(one, both)
    recent.metadata_changed(both, one)
    assert recent.nodes(OLD_S) == {2}
    recent.metadata_changed(one, both)
    assert recent.nodes(OLD_S) == set()


def test_a_broker_that_was_already_fenced_is_not_listed() -> None:
    recent = RecentlyFenced(SetClock())
    recent.metadata_changed(EMPTY_IMAGE, image(b1=False, b2=True))
    assert recent.nodes(OLD_S) == set()


@pytest.mark.parametrize(
    ("is_librdkafka", "topics", "opened_s", "listed"),
    [
        pytest.param(True, ORDERS, -100, [1, 2], id="a running producer"),
        pytest.param(True, None, -100, [1, 2], id="a running consumer of a pattern"),
        pytest.param(True, ORDERS, 2, [1, 2], id="a producer that has lost its connection to the broker"),
        pytest.param(True, ORDERS, 4, [1], id="a new client"),
        pytest.param(True, (), 0, [1], id="a client without topics"),
        pytest.param(False, ORDERS, -100, [1], id="Java would wait for the broker: KAFKA-20673"),
    ],
)
def test_only_a_librdkafka_that_may_know_its_partitions_gets_a_fenced_broker(
    is_librdkafka: bool, topics: tuple[MetadataRequestTopic, ...] | None, opened_s: float, listed: list[int]
) -> None:
    """opened_s counts from the fencing."""
    clock, fenced = SetClock(), image(n1=False, n2=True)
    recent = RecentlyFenced(clock)
    recent.metadata_changed(image(n1=False, n2=False), fenced)
    clock.seconds += 30
    admin = AsyncMock(advertised_metadata=Mock(image=fenced))
    metadata = KafkaMetadata(admin, Mock(), AsyncMock(), recent, AllowAll())
    client = Client(ANYBODY, 12, Mock(is_librdkafka=is_librdkafka, age_s=30 - opened_s))
    request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
    assert [broker.node_id for broker in asyncio.run(metadata.answer(client, request)).brokers] == listed
