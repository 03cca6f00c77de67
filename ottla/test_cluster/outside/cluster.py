"""`ExternalCluster`: gives a block of a program access to a running cluster, with the interface of an embedded one."""

import asyncio
import itertools
import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ottla.client.admin import Admin
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.kafka.admin import KafkaAdmin
from ottla.client.kafka.listeners import address_of, grpc_address
from ottla.client.kafka.login import logged_in
from ottla.errors import ErrorCode, OttlaError
from ottla.test_cluster.cluster import Cluster
from ottla.test_cluster.loop_thread import LoopThread
from ottla.test_cluster.outside.nodes import OutsideNodes
from ottla.wire.messages.metadata import MetadataResponseBroker

if TYPE_CHECKING:
    from ottla.test_cluster.outside.topics import OutsideTopics

NAME_BYTES = 3


class MissingKafkaClientError(OttlaError):
    """confluent-kafka is not installed."""

    code = ErrorCode.INVALID_CONFIG


class ExternalCluster:
    """Connects to a cluster that is already running: one of Ottla, at its gRPC or Kafka listener, or of Apache Kafka.

        with ExternalCluster("127.0.0.1:9092") as cluster:
            topic = cluster.topic()

    For TLS and a login, set OTTLA_CLIENT_CONFIG. Topics that are created here are deleted at the end.
    """

    def __init__(self, bootstrap: str, *, name: str = "outside") -> None:
        self._bootstrap = bootstrap
        """The addresses, as host:port,..."""
        self._name = name
        """The prefix of the names that `topic()` and `group()` generate."""
        self._thread: LoopThread | None = None
        self._topics: OutsideTopics | None = None

    def __enter__(self) -> Cluster:
        """Connect. Raises NoBrokerError when there is no cluster at the address."""
        thread = self._thread = LoopThread(asyncio.new_event_loop(), "ottla-outside")
        try:
            return thread.run(self._begin(thread))
        except BaseException:
            self._stop()
            raise

    def __exit__(self, *_: object) -> None:
        self._stop()

    def _stop(self) -> None:
        assert self._thread is not None
        try:
            self._thread.run(self._end())
        finally:
            self._thread.stop_thread()

    async def _begin(self, thread: LoopThread) -> Cluster:
        try:
            # Only external clusters need confluent-kafka.
            from ottla.test_cluster.outside.topics import OutsideTopics
        except ImportError as error:
            raise MissingKafkaClientError(
                f"an external cluster needs confluent-kafka: pip install 'ottla[testing]' ({error})"
            ) from None
        client, grpc = await _connect(self._bootstrap)
        brokers = sorted((await client.refresh_metadata([])).brokers, key=lambda broker: broker.node_id)
        nodes = OutsideNodes(client, [broker.node_id for broker in brokers])
        topics = self._topics = OutsideTopics(client)
        grpc, kafka = grpc or await _grpc_listeners(brokers), ",".join(address_of(broker) for broker in brokers)
        # The random part avoids names that earlier runs or other programs have used.
        numbers = map(f"{secrets.token_hex(NAME_BYTES)}-{{}}".format, itertools.count(1))
        return Cluster(thread, nodes, topics, grpc, kafka, self._name, numbers, librdkafka=client.librdkafka_settings())

    async def _end(self) -> None:
        if self._topics is not None:
            await self._topics.close()


async def _connect(bootstrap: str) -> tuple[KafkaAdmin, str]:
    """Connect to the Kafka listeners. A gRPC listener in `bootstrap` reports their addresses; the second value is
    then `bootstrap`, and otherwise "". Raises NoBrokerError.
    """
    client = KafkaAdmin(bootstrap)
    try:
        await client.refresh_metadata([])
        return client, ""
    except NoBrokerError as error:
        refusal = error
    try:
        async with Admin(bootstrap) as admin:
            nodes = (await admin.describe_cluster()).brokers
    except ClientError as error:
        raise NoBrokerError(f"there is no cluster at {bootstrap}: {refusal}; {error}") from None
    addresses = [node.kafka_address for node in nodes if node.kafka_address]
    if not addresses:
        raise NoBrokerError(f"the nodes at {bootstrap} have no Kafka listener, which is required")
    return KafkaAdmin(",".join(addresses)), bootstrap


async def _grpc_listeners(brokers: Sequence[MetadataResponseBroker]) -> str:
    """Return bootstrap addresses for Ottla's own clients, or "" when the brokers are not Ottla's."""
    addresses = []
    for broker in brokers:
        async with logged_in(address_of(broker)) as listener:
            addresses.append(await grpc_address(listener, brokers))
    return ",".join(filter(None, addresses))
