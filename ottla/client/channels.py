"""Opens the connections of clients: to brokers, or to the in-memory cluster of a test."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Protocol, cast
from weakref import WeakValueDictionary

import grpc.aio

from ottla.client.errors import OtherClusterError
from ottla.client.forks import process
from ottla.client.security.client_config import ClientConfig
from ottla.client.security.secured_channel import SecuredChannel
from ottla.common.clock import real_time
from ottla.common.http_proxy import NO_GRPC_PROXY

MAX_MESSAGE_BYTES = 64 << 20
PING_AFTER_MS, PING_TIMEOUT_MS = 6000, 3000
CHANNEL_OPTIONS = [
    NO_GRPC_PROXY,
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # Detect disconnected and paused nodes, because a reader would wait for them. gRPC sends a ping only after this time
    # without a byte from the node. Nodes of 0.6.0 accept one every 5 s.
    ("grpc.keepalive_time_ms", PING_AFTER_MS),
    ("grpc.http2.ping_timeout_ms", PING_TIMEOUT_MS),
    ("grpc.http2.max_pings_without_data", 0),
    # These probes are pings in the midst of a download. On a slow link, their answers would come too late.
    ("grpc.http2.bdp_probe", 0),
    # This only sets TCP_USER_TIMEOUT, which ends a connection that is too full for a ping.
    ("grpc.keepalive_timeout_ms", PING_AFTER_MS + PING_TIMEOUT_MS),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 250),
    # Despite its name, this is the timeout of an attempt to connect. Calls do not wait that long: see `patience.py`.
    # With a longer one, TCP's growing pauses would delay the connection to a node that has come back.
    ("grpc.min_reconnect_backoff_ms", 5000),
    # A restarted container may be available again long before gRPC's default of 30 s.
    ("grpc.dns_min_time_between_resolutions_ms", 100),
    ("grpc.enable_retries", 0),
    # The console lists clients by this name.
    ("grpc.primary_user_agent", "ottla-python"),
    # By default a stream has at most 64 KiB in flight, so that a batch needs several round trips.
    ("grpc.http2.lookahead_bytes", 4 << 20),
    ("grpc.http2.max_frame_size", 4 << 20),
    ("grpc.use_local_subchannel_pool", 1),
]


def call_timeout_s(timeout_s: float) -> float:
    """Return the timeout to pass to gRPC. It adds this to `time.time()`, which a test may have stopped."""
    return timeout_s + round((real_time.time_ns() - time.time_ns()) / 1e9)


class BrokerChannels(Protocol):
    """Opens channels to brokers. A client opens one for each address, and closes it."""

    def open(self, address: str) -> grpc.aio.Channel:
        """Return a new channel to host:port. It connects when it is first used."""
        ...


class GrpcChannels:
    """Implements BrokerChannels with gRPC, over TCP."""

    def open(self, address: str, config: ClientConfig | None = None) -> grpc.aio.Channel:
        """Raises ForkedError in a process that was forked from one that had used Ottla, and ClientConfigError."""
        process.check()
        if config is None:
            channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
        else:
            channel = cast("grpc.aio.Channel", SecuredChannel(address, config, CHANNEL_OPTIONS))
        process.opened(channel)
        return channel


BROKERS = GrpcChannels()
CHANNELS: ContextVar[BrokerChannels | None] = ContextVar("ottla_channels", default=None)
"""Opens the channels of all clients that are created in this context, instead of the process's. Simulations set it,
because programs create their clients themselves.
"""


@contextmanager
def brokers() -> Iterator[None]:
    """Let the clients that are created in this block connect to brokers, also while a `TestApp` is open."""
    token = CHANNELS.set(CHANNELS.get() or BROKERS)
    try:
        yield
    finally:
        CHANNELS.reset(token)


class RecordSender(Protocol):
    """A client that sends records in the background."""

    @property
    def channels(self) -> BrokerChannels | None:
        """The client's transport."""
        ...

    @property
    def idle(self) -> bool:
        """Whether every record was delivered or has failed."""
        ...


class ProcessChannels:
    """The target of all clients of this process: brokers, unless a `TestApp` is open."""

    def __init__(self) -> None:
        self.current: BrokerChannels = BROKERS
        # A program may drop a producer without stopping it.
        self._senders = WeakValueDictionary[int, RecordSender]()

    @property
    def senders(self) -> list[RecordSender]:
        """The open producers. A `TestApp` waits for their records."""
        senders = (reference() for reference in self._senders.valuerefs())
        return [sender for sender in senders if sender is not None]

    def started(self, sender: RecordSender) -> None:
        """Add an open producer."""
        self._senders[id(sender)] = sender

    def stopped(self, sender: RecordSender) -> None:
        """Remove a producer."""
        self._senders.pop(id(sender), None)


process_channels = ProcessChannels()


class ClientChannels:
    """Opens the channels of one client, all to the cluster that the process used when the client first connected."""

    def __init__(self) -> None:
        self._chosen = CHANNELS.get()
        self.used = self._chosen
        """None before the first connection."""

    @property
    def reaches_brokers(self) -> bool:
        """Whether the channels go, or would now go, to real nodes."""
        return isinstance(self.used or process_channels.current, GrpcChannels)

    def open(self, address: str, config: ClientConfig | None) -> grpc.aio.Channel:
        """Return a new channel to host:port. Only real nodes need the configuration."""
        if self.used is None:
            self.used = process_channels.current
        if isinstance(self.used, GrpcChannels):
            return self.used.open(address, config)
        return self.used.open(address)

    def check(self) -> None:
        """Raise OtherClusterError if the client is connected to another cluster than a new one would be."""
        if self.used is not process_channels.current and self.used is not self._chosen:
            raise OtherClusterError(
                "this client was connected before a TestApp was opened, or in one that has ended, and would reach the "
                "wrong cluster: create or start it later, for example in the app's lifespan"
            )
