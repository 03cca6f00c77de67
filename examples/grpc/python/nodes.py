"""The connections to all nodes. A program uses one node until it fails, and then the next."""

import os
import random
import sys
import time
from collections import deque
from pathlib import Path

import grpc
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

OPTIONS = [
    ("grpc.lb_policy_name", "round_robin"),  # for a name that resolves to several nodes
    ("grpc.enable_http_proxy", 0),  # remove this to use https_proxy
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 2000),
    ("grpc.http2.ping_timeout_ms", 2000),
    ("grpc.http2.bdp_probe", 0),  # on a slow link, these pings would time out behind the data
    ("grpc.http2.lookahead_bytes", 4 << 20),
]
PERMANENT = {"INVALID_ARGUMENT", "NOT_FOUND", "PERMISSION_DENIED", "UNAUTHENTICATED"}


def connect(address: str) -> grpc.Channel:
    """Return a channel. On a secure cluster, set CA_FILE and AUTHORIZATION."""
    if "CA_FILE" not in os.environ:
        return grpc.insecure_channel(address, OPTIONS)
    headers = (("authorization", os.environ["AUTHORIZATION"]),)
    tls = grpc.ssl_channel_credentials(Path(os.environ["CA_FILE"]).read_bytes())
    login = grpc.metadata_call_credentials(lambda _, reply: reply(headers, None))
    return grpc.secure_channel(address, grpc.composite_channel_credentials(tls, login), OPTIONS)


class Nodes:
    """Chooses the node for the next call."""

    def __init__(self, addresses: str) -> None:
        self._clients = deque(MessagingServiceStub(connect(address)) for address in addresses.split(","))
        self._pause_s = self._resumed_s = 0.0

    @property
    def current(self) -> MessagingServiceStub:
        """The client of the node in use."""
        return self._clients[0]

    def fail_over(self, error: grpc.RpcError | None = None) -> None:
        """Change to the next node. Exits after an error that every node would return."""
        delay_ms = 0
        if error is not None:
            delay_ms = int(dict(error.trailing_metadata() or ()).get("grpc-retry-pushback-ms", 0))
            print(f"{error.code().name}: {error.details()}", file=sys.stderr)
            if error.code().name in PERMANENT:
                sys.exit(1)
        self._clients.rotate(-1)
        # The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
        # The jitter keeps its clients from returning together.
        self._pause_s = min(2 * self._pause_s, 2) if time.perf_counter() - self._resumed_s < 3 else 0.1
        time.sleep(max(self._pause_s, delay_ms / 1000) * random.uniform(1, 1.5))
        self._resumed_s = time.perf_counter()
