"""`ottla.testing.OttlaContainer`, as a test with Testcontainers uses it."""

from collections.abc import Iterator
from contextlib import ExitStack

import confluent_kafka
import pytest
from docker.errors import APIError
from testcontainers.core.exceptions import ContainerStartException
from testcontainers.core.network import Network

import ottla.sync
from ottla.testing import OttlaContainer
from tests.integration.operations.compose import Compose, build, docker
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker"), pytest.mark.timeout(900)]


@pytest.fixture(scope="module", autouse=True)
def _image() -> Iterator[None]:
    build(Compose("ottla-container"))
    with pytest.MonkeyPatch.context() as patch:
        # Ryuk is a third-party image that removes the containers that a killed test leaves behind.
        patch.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")
        yield


def test_it_does_what_a_kafka_container_does() -> None:
    with Network() as network, ExitStack() as ending:
        made = OttlaContainer().with_network(network).with_network_aliases("broker")
        ending.callback(made.stop)
        kafka = made.with_kraft().with_cluster_id("ours").start(timeout=LIMIT_S)
        settings = {"bootstrap.servers": kafka.get_bootstrap_server()}
        producer = confluent_kafka.Producer(settings)
        producer.produce("orders", b"one")
        assert producer.flush(LIMIT_S) == 0
        with ottla.sync.Consumer(kafka.get_grpc_address()) as consumer:
            consumer.assign(consumer.partitions_of("orders"))
            assert [each.value for each in consumer.poll(LIMIT_S)] == [b"one"]
        neighbour = ("run", "--rm", "--network", network.name, "ottla")
        read = ("consume", "orders", "--from-beginning", "-e", "--bootstrap", "broker:9090")
        assert docker(*neighbour, *read) == "one"


def test_a_node_that_cannot_begin_says_why() -> None:
    with (
        pytest.raises(ContainerStartException, match="OTTLA_CONTROLLER_QUORUM_VOTERS"),
        OttlaContainer().with_env("OTTLA_NODE_ID", "7"),
    ):
        pass
    with pytest.raises(APIError) as caught, OttlaContainer("ottla-of-nobody"):
        pass
    assert caught.value.__notes__ == ["`docker build -t ottla-of-nobody .` in Ottla's repository builds the image"]
