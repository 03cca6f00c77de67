"""The fenced brokers that are still advertised."""

import asyncio
from unittest.mock import AsyncMock, Mock
from uuid import UUID

from ottla.cluster.failover.recently_fenced import LISTED_MS, RecentlyFenced
from ottla.cluster.listeners.kafka.apis.metadata import KafkaMetadata
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.kraft.metadata.image import EMPTY_IMAGE, BrokerRegistration, MetadataImage
from ottla.kraft.metadata.records import BrokerEndpoint
from ottla.wire.messages.metadata import MetadataRequest
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock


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
    assert recent.nodes() == set()
    recent.metadata_changed(both, one)
    assert recent.nodes() == {2}
    clock.seconds += LISTED_MS / 1000
    assert recent.nodes() == set()
    recent.metadata_changed(one, both)
    recent.metadata_changed(both, one)
    assert recent.nodes() == {2}
    recent.metadata_changed(one, both)
    assert recent.nodes() == set()


def test_a_broker_that_was_already_fenced_is_not_listed() -> None:
    recent = RecentlyFenced(SetClock())
    recent.metadata_changed(EMPTY_IMAGE, image(b1=False, b2=True))
    assert recent.nodes() == set()


def test_only_librdkafka_gets_a_fenced_broker() -> None:
    """KAFKA-20673: Java's admin client would wait for the broker as long as it is listed."""
    recent, fenced = RecentlyFenced(SetClock()), image(n1=False, n2=True)
    recent.metadata_changed(image(n1=False, n2=False), fenced)
    admin = AsyncMock(advertised_metadata=Mock(image=fenced))
    metadata = KafkaMetadata(admin, Mock(), AsyncMock(), recent, AllowAll())
    for is_librdkafka, listed in ((True, [1, 2]), (False, [1])):
        client = Client(ANYBODY, 12, Mock(is_librdkafka=is_librdkafka))
        response = asyncio.run(metadata.answer(client, MetadataRequest()))
        assert [broker.node_id for broker in response.brokers] == listed
