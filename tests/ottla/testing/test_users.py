"""The users and rights of a secure test cluster."""

from collections.abc import Iterator

import pytest

import ottla
import ottla.sync
from ottla.test_cluster.cluster import Cluster

pytestmark = pytest.mark.level("nightly")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with ottla.Embedded(nodes=3, secure=True) as running:
        yield running


def test_a_right_for_a_prefix_applies_until_it_is_denied(cluster: Cluster) -> None:
    topic, user = cluster.topic("shop.orders", partitions=3), cluster.user()
    user.allow("write", topic="shop.*")
    with ottla.sync.Producer(user.config) as producer:
        for partition in range(3):
            producer.send_and_wait(topic, b"allowed", partition=partition)
        user.deny("write", topic=topic)
        with pytest.raises(ottla.BrokerError) as denied:
            producer.send_and_wait(topic, b"denied")
    assert denied.value.code is ottla.ErrorCode.TOPIC_AUTHORIZATION_FAILED
    assert [each.value for each in cluster.read(topic)] == [b"allowed"] * 3


def test_users_are_created_while_a_node_is_dead(cluster: Cluster) -> None:
    topic = cluster.topic()
    with cluster.kill_leader(topic):
        anna = cluster.user("anna")
        anna.allow("write", topic=topic)
    assert cluster.user("anna") is anna
    assert anna.password not in repr(anna)
    with ottla.sync.Producer(anna.config) as producer:
        assert producer.send_and_wait(topic, b"apple").offset == 0


def test_mistakes_are_explained(cluster: Cluster, ottla_cluster: Cluster) -> None:
    with pytest.raises(ottla.OttlaError, match="name an operation and a resource"):
        cluster.user().allow("read")
    with pytest.raises(ottla.OttlaError, match="must consist of"):
        cluster.user("../anna")
    with pytest.raises(ottla.OttlaError, match="secure=True"):
        ottla_cluster.user()


@pytest.mark.ottla(secure=True, nodes=1)
def test_the_client_fixtures_are_the_admin(ottla_admin: ottla.sync.Admin) -> None:
    assert [each.name for each in ottla_admin.users()] == ["admin"]
