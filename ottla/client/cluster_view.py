"""A client's view of the cluster: brokers, partition leaders, and channels to the nodes."""

import asyncio
import os
import random
import re
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import batched

import grpc
import grpc.aio
import msgspec

from ottla.client.channels import BrokerChannels, ClientChannels, GrpcChannels, call_timeout_s
from ottla.client.errors import (
    UNREACHABLE,
    AuthenticationError,
    BrokerError,
    ClientError,
    ClosedError,
    NoBrokerError,
    NoPartitionError,
    TlsError,
    is_refusal,
    plain_reason,
)
from ottla.client.patience import CONNECT_S, Patience, StillConnectingError, settles
from ottla.client.pushback import Pushbacks, pushback_s
from ottla.client.security.client_config import BootstrapOrConfig, ClientConfig, default_config
from ottla.client.security.tls_diagnosis import grpc_tls_problem
from ottla.common.concurrency import run_until_first_ends, shielded
from ottla.common.wording import counted
from ottla.errors import ErrorCode
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import admin_pb2_grpc, groups_pb2_grpc, log_pb2_grpc, messaging_pb2_grpc

MAX_TOPICS_PER_REQUEST = 5000
"""Half of a node's limit for one request."""
ATTEMPT_TIMEOUT_S = 1.0
FIRST_CONNECTION_S = 15.0
"""How long to wait for a connection if no node has answered. gRPC gives up sooner, unless a name server is slow."""
TIMER_RESOLUTION_S = 0.001
METADATA_LAG_S = 10.0
"""A node that is further behind than this has lost its lease, and marks its responses as stale."""

DEFAULT_BOOTSTRAP = "127.0.0.1:9090,127.0.0.1:19091,127.0.0.1:19092,127.0.0.1:19093"
"""The default port of a node, then the ports of `ottla local up` and the compose file."""
ADDRESS = re.compile(r"(\[[^\]\s]+\]|[^:\s]+):\d{1,5}")
MAYBE_TLS = re.compile(
    r"closed|reset|handshake|ssl|tls|TSI_|certificate|verification|HTTP/?2|end of tcp|broken|secure read", re.IGNORECASE
)
"""Finds the errors of gRPC that the wrong TLS settings can cause."""


class Leader(msgspec.Struct, frozen=True):
    """The leader of a partition."""

    node_id: int
    """It is -1 while the partition has no leader."""
    epoch: int


class TopicView(msgspec.Struct):
    """The last known state of a topic."""

    topic_id: str
    max_message_bytes: int = 0
    """The maximum batch size; 0 if unknown."""
    leaders: list[Leader] = msgspec.field(default_factory=list)
    replicas: frozenset[int] = frozenset()
    """The nodes that have any of its partitions. Only a client with a configuration collects them."""
    uses_object_store: bool = False
    has_retention: bool = False
    known_since_s: float = 0.0

    @property
    def available(self) -> list[int]:
        """Return the partitions with a leader, or all if none has one."""
        return [index for index, leader in enumerate(self.leaders) if leader.node_id >= 0] or list(
            range(len(self.leaders))
        )


class ClusterView:
    """Finds leaders and calls nodes. Keeps all information until newer information arrives."""

    def __init__(self, bootstrap: BootstrapOrConfig) -> None:
        """Raises ClientConfigError.

        Args:
            bootstrap: Host:port of some nodes, or a configuration. None: the value of OTTLA_BOOTSTRAP, the addresses in
                the file of OTTLA_CLIENT_CONFIG, or those of local clusters.
        """
        self._opener = ClientChannels()
        self._bootstrap, self.config = addresses_and_config(bootstrap, is_real=self._opener.reaches_brokers)
        self._uses_default_bootstrap = ",".join(self._bootstrap) == DEFAULT_BOOTSTRAP
        self.has_reached_node = False
        """Whether any node has ever responded, even with a refusal. Until then, the addresses may be wrong."""
        self._diagnosed: set[str] = set()
        if not self._bootstrap:
            raise NoBrokerError("no bootstrap address given; pass host:port[,host:port]")
        for address in self._bootstrap:
            if not ADDRESS.fullmatch(address):
                raise NoBrokerError(
                    f"the bootstrap address {address!r} is invalid: use host:port, as in 127.0.0.1:9090"
                )
        self.topics: dict[str, TopicView] = {}
        self.topics_learned = 0
        """It grows with each topic that is new in `topics`, or has a new id."""
        self.errors: dict[str, BrokerError] = {}
        self.addresses: dict[int, str] = {}
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._metadata_offset = -1
        self._failed_at: dict[str, float] = {}
        self._pushbacks = Pushbacks()
        self.patience = Patience()
        self._refreshing: asyncio.Future[None] | None = None
        self._closed = False

    def leader(self, topic: str, partition: int) -> Leader:
        """Return the last known leader; node_id -1 if none is known."""
        view = self.topics.get(topic)
        if view is None or partition >= len(view.leaders):
            return Leader(-1, -1)
        return view.leaders[partition]

    def topic_id(self, topic: str) -> str:
        """Return the last known id of a topic; "" if it does not exist, or is not known yet."""
        view = self.topics.get(topic)
        return "" if view is None else view.topic_id

    def absence(self, topic: str, partition: int) -> ClientError | None:
        """Return why the last metadata does not have a partition, if that is known."""
        view = self.topics.get(topic)
        if view is None:
            return self.errors.get(topic)
        count = len(view.leaders)
        if 0 <= partition < count:
            return None
        return NoPartitionError(
            f"{topic} has {counted(count, 'partition')}, numbered from 0; there is no partition {partition}"
        )

    def learn(self, topic: str, partition: int, hint: BrokerError) -> bool:
        """Apply a broker's hint about a new leader (KIP-951). Returns whether it was newer."""
        view = self.topics.get(topic)
        if view is None or partition >= len(view.leaders) or hint.leader_id < 0:
            return False
        if hint.leader_epoch <= view.leaders[partition].epoch:
            return False
        view.leaders[partition] = Leader(hint.leader_id, hint.leader_epoch)
        if hint.leader_address:
            self.addresses[hint.leader_id] = hint.leader_address
        return True

    def channel_to(self, node_id: int) -> grpc.aio.Channel:
        """Return a channel to a node. Raises NoBrokerError if its address is unknown."""
        return self.channel(self.address_of(node_id))

    def address_of(self, node_id: int) -> str:
        """Return a node's address. Raises NoBrokerError if it is unknown."""
        address = self.addresses.get(node_id)
        if address is None:
            raise NoBrokerError(f"the address of node {node_id} is not known yet")
        return address

    def channel(self, address: str) -> grpc.aio.Channel:
        """Return a channel to an address, and create it on first use."""
        if self._closed:
            raise ClosedError("this client was closed")
        channel = self._channels.get(address)
        if channel is None:
            channel = self._channels[address] = self._opener.open(address, self.config)
        return channel

    @property
    def channels(self) -> BrokerChannels | None:
        """Return what opens the channels, None before the first one."""
        return self._opener.used

    def check_cluster(self) -> None:
        """Raise OtherClusterError if a test has replaced the cluster that this client is connected to."""
        self._opener.check()

    @property
    def uses_network(self) -> bool:
        """Whether the nodes are real, and not simulated."""
        return isinstance(self._opener.used, GrpcChannels)

    @property
    def known_addresses(self) -> list[str]:
        """The addresses of all known nodes. Other threads may read them."""
        return list(dict.fromkeys([*self.addresses.values(), *self._bootstrap]))

    async def refresh(self, topics: Sequence[str]) -> None:
        """Update topics from any node. Concurrent callers share one request. Raises NoBrokerError."""
        if self._refreshing is not None and not self._refreshing.done():
            await shielded(self._refreshing)
            if all(topic in self.topics or topic in self.errors for topic in topics):
                return
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._refreshing = done
        try:
            names = sorted({*self.topics, *topics}) or [""]
            for part in batched(names, MAX_TOPICS_PER_REQUEST, strict=False):
                self._apply_metadata(await self._metadata_of(part))
        finally:
            done.set_result(None)

    async def require(self, topic: str) -> None:
        """Update a topic. Raises NoBrokerError, and BrokerError if it does not exist."""
        await self.refresh([topic])
        if topic not in self.topics:
            raise self.errors.get(topic) or NoBrokerError(f"the metadata of topic {topic} is not known yet")

    async def refresh_if_changed(self) -> None:
        """Update the known topics if the metadata has changed. Finding that out costs the same for any number of
        partitions. Raises NoBrokerError.
        """
        if (await self._metadata_of([""])).metadata_offset > self._metadata_offset:
            await self.refresh(())

    async def _metadata_of(self, topics: Sequence[str]) -> pb.GetMetadataResponse:
        request = pb.GetMetadataRequest(topics=topics)
        return await self.call(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout))

    async def call[Reply](
        self,
        attempt: Callable[[admin_pb2_grpc.AdminServiceAsyncStub, float], Awaitable[Reply]],
        *,
        timeout_s: float = ATTEMPT_TIMEOUT_S,
        node_id: int | None = None,
    ) -> Reply:
        """Call the admin service at the first node that responds, with recently failed nodes last; see
        `_first_response`.
        """
        return await self._first_response(admin_pb2_grpc.AdminServiceStub, attempt, node_id, timeout_s)

    async def ask_log[Reply](
        self,
        attempt: Callable[[log_pb2_grpc.LogServiceAsyncStub, float], Awaitable[Reply]],
        *,
        timeout_s: float = ATTEMPT_TIMEOUT_S,
        node_id: int | None = None,
    ) -> Reply:
        """Call the log service at the first node that responds, or at `node_id`; see `_first_response`."""
        return await self._first_response(log_pb2_grpc.LogServiceStub, attempt, node_id, timeout_s)

    async def ask_groups[Reply](
        self,
        attempt: Callable[[groups_pb2_grpc.GroupServiceAsyncStub, float], Awaitable[Reply]],
        *,
        timeout_s: float = ATTEMPT_TIMEOUT_S,
        node_id: int | None = None,
    ) -> Reply:
        """Call the group service at the first node that responds, or at `node_id`; see `_first_response`."""
        return await self._first_response(groups_pb2_grpc.GroupServiceStub, attempt, node_id, timeout_s)

    async def ask_messaging[Reply](
        self,
        attempt: Callable[[messaging_pb2_grpc.MessagingServiceAsyncStub, float], Awaitable[Reply]],
        *,
        timeout_s: float = ATTEMPT_TIMEOUT_S,
    ) -> Reply:
        """Call the messaging service at the first node that responds; see `_first_response`."""
        return await self._first_response(messaging_pb2_grpc.MessagingServiceStub, attempt, None, timeout_s)

    async def topic_names(self) -> list[str]:
        """Return all topic names except internal ones. Raises NoBrokerError."""
        request = pb.GetMetadataRequest()
        reply = await self.call(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout))
        return sorted(topic.name for topic in reply.topics if not topic.internal)

    async def connected_channel(self, address: str, limit_s: float = CONNECT_S) -> grpc.aio.Channel:
        """Return a channel on which a call does not wait for a connection. Raises StillConnectingError."""
        channel = self.channel(address)
        if self.uses_network and not await settles(channel, limit_s + self.patience.extra_s):
            raise StillConnectingError
        return self.channel(address)

    async def call_node[Reply](
        self, address: str, attempt: Callable[[grpc.aio.Channel], Awaitable[Reply]], connect_s: float = CONNECT_S
    ) -> Reply:
        """Make a unary call, after the delay that the node has asked for if it is overloaded."""
        loop = asyncio.get_running_loop()
        while wait_s := self._pushbacks.wait_s(address, loop.time()):  # noqa: ASYNC110 - other calls extend the delay
            await asyncio.sleep(max(wait_s, TIMER_RESOLUTION_S))
        try:
            channel, began_s = await self.connected_channel(address, connect_s), loop.time()
            reply = await attempt(channel)
        except grpc.aio.AioRpcError as error:
            self._pushbacks.note_failure(address, error, loop.time())
            raise
        self.patience.note_answer(loop.time() - began_s)
        return reply

    async def _first_response[Stub, Reply](
        self,
        stub: Callable[[grpc.aio.Channel], Stub],
        attempt: Callable[[Stub, float], Awaitable[Reply]],
        node_id: int | None,
        timeout_s: float,
    ) -> Reply:
        """Return the first useful response. After a status in `UNREACHABLE`, the next node is tried; other
        errors are raised as grpc.aio.AioRpcError. Raises NoBrokerError if no node gives a useful response, TlsError
        instead if TLS has kept the client from ever getting one, and AuthenticationError.

        The response of a disconnected node (`stale`) is used only if no other node responds. An overloaded node is
        asked again after the others, if its delay ends within `timeout_s`. So is a node that was still connecting, if
        no other has answered.
        """

        async def on_channel(channel: grpc.aio.Channel) -> Reply:
            return await attempt(stub(channel), call_timeout_s(timeout_s + self.patience.extra_s))

        stale: Reply | None = None
        failures: dict[str, grpc.aio.AioRpcError] = {}
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        addresses = deque([self.address_of(node_id)] if node_id is not None else self._best_first(self.known_addresses))
        connect_s = CONNECT_S if node_id is None else timeout_s
        while addresses:
            address = addresses.popleft()
            try:
                reply = await self.call_node(address, on_channel, connect_s)
                self.has_reached_node = True
                if not getattr(reply, "stale", False):
                    return reply
                self.note_failure(address)
                stale = stale or reply
            except grpc.aio.AioRpcError as error:
                if error.code() is grpc.StatusCode.UNAUTHENTICATED:
                    raise AuthenticationError(address, plain_reason(error)) from None
                if error.code() not in UNREACHABLE:
                    raise
                self.note_failure(address)
                self.has_reached_node |= is_refusal(error)
                failures[address] = error.with_traceback(None)
                left_s = began_s + timeout_s - loop.time()
                if pushback_s(error) and self._pushbacks.wait_s(address, loop.time()) < left_s:
                    addresses.append(address)
            if not addresses and node_id is None and stale is None and not any(map(is_refusal, failures.values())):
                addresses.extend(await self._after_silence(failures, began_s))
        if stale is not None:
            return stale
        if not self.has_reached_node and self.uses_network:
            await self._check_tls([each for each, error in failures.items() if MAYBE_TLS.search(error.details() or "")])
        raise _no_broker(failures, has_reached_node=self.has_reached_node)

    async def _after_silence(self, failures: Mapping[str, grpc.aio.AioRpcError], began_s: float) -> list[str]:
        """Allow for a slow link, because no node has answered. Returns the addresses that are worth another attempt."""
        now_s = asyncio.get_running_loop().time
        connecting = [address for address, error in failures.items() if isinstance(error, StillConnectingError)]
        if connecting and (left_s := began_s + FIRST_CONNECTION_S - now_s()) > 0:
            await run_until_first_ends(*(settles(self.channel(address), left_s) for address in connecting))
            if any(self.channel(address).get_state() is grpc.ChannelConnectivity.READY for address in connecting):
                self.patience.note_slow_connection(now_s() - began_s)
            return [address for address in connecting if await settles(self.channel(address), 0)]
        if any(error.code() is grpc.StatusCode.DEADLINE_EXCEEDED for error in failures.values()):
            self.patience.note_silence()
        return []

    async def _check_tls(self, addresses: Sequence[str]) -> None:
        """Raise TlsError if the client's TLS settings do not fit one of these nodes.

        A client that has worked does not do this. It keeps trying, because its cluster may be renewing certificates.
        """
        for address in addresses:
            if address not in self._diagnosed:
                if problem := await grpc_tls_problem(address, self.config.credentials() if self.config else None):
                    raise TlsError(problem)
                self._diagnosed.add(address)

    async def close(self) -> None:
        """Close all channels."""
        self._closed = True
        for channel in self._channels.values():
            await channel.close()

    def choose_address(self, rng: random.Random) -> str:
        """Return the address for a call that any node can serve: a random one of those that have not failed."""
        addresses = self.known_addresses
        rng.shuffle(addresses)
        return self._best_first(addresses)[0]

    def note_failure(self, address: str) -> None:
        """Prefer the other nodes from now on."""
        self._failed_at[address] = asyncio.get_running_loop().time()

    def _best_first(self, addresses: Sequence[str]) -> list[str]:
        """Sort addresses, with recently failed nodes after the others, and overloaded ones last."""
        now_s = asyncio.get_running_loop().time()
        return sorted(
            addresses, key=lambda address: (self._pushbacks.wait_s(address, now_s), self._failed_at.get(address, 0.0))
        )

    def _apply_metadata(self, response: pb.GetMetadataResponse) -> None:
        for broker in response.brokers:
            self.addresses[broker.node_id] = f"{broker.host}:{broker.port}"
        if self._uses_default_bootstrap and self.addresses:
            # The other default addresses may belong to another cluster.
            self._bootstrap.clear()
        # A node that is behind does not yet know what other nodes have reported.
        is_behind, now_s = response.metadata_offset < self._metadata_offset, asyncio.get_running_loop().time()
        for topic in response.topics:
            if topic.HasField("error"):
                if not is_behind:
                    self._apply_error(topic)
                continue
            view = self.topics.get(topic.name)
            if view is None or view.topic_id != topic.topic_id:
                # Readers start over at each new id, so a former one must not return. A lower offset that lasts
                # belongs to a new cluster at the same addresses.
                if view is not None and is_behind and (response.stale or now_s < view.known_since_s + METADATA_LAG_S):
                    continue
                view = self.topics[topic.name] = TopicView(topic.topic_id, known_since_s=now_s)
                self.topics_learned += 1
            self.errors.pop(topic.name, None)
            self._apply_topic(topic, view)
        self._metadata_offset = max(self._metadata_offset, response.metadata_offset)

    def _apply_error(self, topic: pb.Topic) -> None:
        self.errors[topic.name] = BrokerError(topic.error)
        if int(topic.error.code) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            self.topics.pop(topic.name, None)

    def _apply_topic(self, topic: pb.Topic, view: TopicView) -> None:
        view.max_message_bytes = topic.max_message_bytes
        view.uses_object_store = topic.uses_object_store
        view.has_retention = topic.has_retention
        if self.config is not None:
            view.replicas = frozenset(replica for partition in topic.partitions for replica in partition.replicas)
        for partition in sorted(topic.partitions, key=lambda partition: partition.partition):
            leader = Leader(partition.leader_id, partition.leader_epoch)
            if partition.partition >= len(view.leaders):
                view.leaders.append(leader)
            elif leader.epoch >= view.leaders[partition.partition].epoch:
                # A response from a node that is behind must not replace newer information.
                view.leaders[partition.partition] = leader


def addresses_and_config(
    bootstrap: BootstrapOrConfig, *, is_real: bool = True
) -> tuple[list[str], ClientConfig | None]:
    """Return where and how a client connects.

    Raises ClientConfigError.

    Args:
        is_real: False for simulated nodes, which need no configuration.
    """
    config = None
    if isinstance(bootstrap, ClientConfig):
        config, bootstrap = bootstrap, bootstrap.bootstrap or None
    if bootstrap is None:
        bootstrap = os.environ.get("OTTLA_BOOTSTRAP") or DEFAULT_BOOTSTRAP
    if config is None and is_real:
        config = default_config(_listed(bootstrap))
        if config is not None and config.bootstrap and bootstrap == DEFAULT_BOOTSTRAP:
            bootstrap = config.bootstrap
    return _listed(bootstrap), config


def _listed(bootstrap: str | Sequence[str]) -> list[str]:
    parts = bootstrap.split(",") if isinstance(bootstrap, str) else bootstrap
    return [part.strip() for part in parts if part.strip()]


def _no_broker(failures: Mapping[str, grpc.aio.AioRpcError], *, has_reached_node: bool) -> NoBrokerError:
    """Return the error for a request that no node has served, from the last error of each address."""
    refusals = [f"{address} says: {error.details()}" for address, error in failures.items() if is_refusal(error)]
    silent: dict[str, list[str]] = {}
    for address, error in failures.items():
        if not is_refusal(error):
            silent.setdefault(plain_reason(error), []).append(address)
    causes = "; ".join(f"{', '.join(addresses)}: {reason}" for reason, addresses in silent.items())
    if refusals:
        absent = f"; no response from {causes}" if silent else ""
        others = f"; {len(refusals) - 1} more refused the request, too" if len(refusals) > 1 else ""
        return NoBrokerError(refusals[0] + others + absent)
    if "Hostname Verification" in causes:
        return NoBrokerError(
            f"no broker responds ({causes}): the node advertises a name that its certificate lacks; add it to the "
            "certificate, or change advertised.listeners"
        )
    if has_reached_node:
        return NoBrokerError(f"no broker responds ({causes}): check that the nodes are up, and can be reached")
    return NoBrokerError(
        f"no broker responds ({causes}): check that the nodes are up and that these are gRPC addresses, not Kafka "
        "addresses; `ottla cluster check --wait 30s` waits for nodes that are still starting"
    )
