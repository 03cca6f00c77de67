"""Requests to single brokers of an external cluster, where confluent-kafka does not let the caller choose the broker or
does not know the request. The versions are those that Apache Kafka 2.4 to 4 support.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeVar, cast

from ottla.client.errors import BrokerError, ClientError, NoBrokerError
from ottla.client.kafka.listeners import address_of
from ottla.client.kafka.login import logged_in
from ottla.client.records import TopicPartition
from ottla.client.security.client_config import default_config
from ottla.errors import ErrorCode
from ottla.lab.nodes import PartitionInfo
from ottla.v1 import common_pb2
from ottla.wire.errors import WireError
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from ottla.wire.schema import Request, Response

TIMEOUT_S = 15.0
MAX_WAIT_S = 10.0
PAUSE_S = 0.05
METADATA_VERSION = 5
PASSING = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
    }
)
"""Retriable errors. The broker has not carried out the request."""

R = TypeVar("R", bound=Response)
T = TypeVar("T")


class Brokers:
    """Sends requests to the brokers one by one. Remembers their addresses."""

    def __init__(self, bootstrap: str) -> None:
        """bootstrap: host:port,... of Kafka listeners."""
        self._bootstrap = [each.strip() for each in bootstrap.split(",") if each.strip()]
        self._addresses: dict[int, str] = {}

    @property
    def bootstrap(self) -> str:
        """Return the addresses of all brokers that are known, for Kafka clients."""
        return ",".join(self._addresses.values() or self._bootstrap)

    def librdkafka_settings(self) -> dict[str, Any]:
        """Return the addresses for confluent-kafka, with the TLS and the login of OTTLA_CLIENT_CONFIG if it is set."""
        config = default_config(self._bootstrap)
        return {"bootstrap.servers": self.bootstrap, **(config.credentials().librdkafka_settings() if config else {})}

    async def metadata(self, topics: Sequence[str] | None = None) -> MetadataResponse:
        """Return the brokers and the named topics, or all topics for None. Raises NoBrokerError if none answers."""
        silent = []
        for address in dict.fromkeys([*self._addresses.values(), *self._bootstrap]):
            try:
                found = await _ask(address, _metadata_request(topics), MetadataResponse, METADATA_VERSION)
            except NoBrokerError as error:
                silent.append(str(error))
                continue
            self._addresses = {each.node_id: address_of(each) for each in found.brokers}
            return found
        raise NoBrokerError(f"no broker responds to Kafka requests ({'; '.join(silent)})")

    async def metadata_of(self, node_id: int, topics: Sequence[str] | None) -> MetadataResponse:
        """Return the metadata that one broker has. Raises NoBrokerError."""
        return await self.call(node_id, _metadata_request(topics), MetadataResponse, METADATA_VERSION)

    async def call(self, node_id: int, request: Request, response: type[R], version: int) -> R:
        """Send a request to one broker and return its response. Raises NoBrokerError."""
        address = self._addresses.get(node_id)
        if address is None:
            raise NoBrokerError(f"the address of node {node_id} is unknown")
        return await _ask(address, request, response, version)


async def _ask(address: str, request: Request, response: type[R], version: int) -> R:
    try:
        async with asyncio.timeout(TIMEOUT_S), logged_in(address) as listener:
            return await listener.call(request, response, version)
    except (OSError, EOFError, ValueError, WireError) as error:
        raise NoBrokerError(f"{address}: {str(error) or type(error).__name__}") from error


def _metadata_request(topics: Sequence[str] | None) -> MetadataRequest:
    wanted = tuple(MetadataRequestTopic(name=each) for each in topics or ())
    return MetadataRequest(topics=None if topics is None else wanted, allow_auto_topic_creation=False)


def states(found: MetadataResponse) -> dict[TopicPartition, PartitionInfo]:
    """Return the state of all partitions in a Metadata response."""
    return {
        TopicPartition(topic.name or "", each.partition_index): PartitionInfo(
            each.leader_id, each.isr_nodes, each.replica_nodes
        )
        for topic in found.topics
        for each in topic.partitions
    }


def check(code: int, message: str | None, what: str) -> None:
    """Raise BrokerError for every code but 0. what: the subject of the request, for the message."""
    if code:
        raise broker_error(code, message, what)


def broker_error(code: int, message: str | None, what: str) -> BrokerError:
    """Return the error for a code of the Kafka protocol."""
    known = code in ErrorCode.__members__.values()
    why = message or ("refused" if known else f"refused with Kafka's error {code}")
    return BrokerError(
        common_pb2.Error(code=cast("Any", code if known else 0), message=f"{what}: {why}", retriable=code in PASSING)
    )


async def retry_while_unavailable(attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat an attempt while it fails with a retriable error. Raises the last error after `MAX_WAIT_S`."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + MAX_WAIT_S
    while True:
        try:
            return await attempt()
        except ClientError as error:
            if not error.retriable or loop.time() > deadline_s:
                raise
        await asyncio.sleep(PAUSE_S)
