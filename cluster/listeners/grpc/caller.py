"""Identifies the client of a gRPC call."""

from typing import Any
from urllib.parse import unquote

import grpc.aio

from ottla.cluster.security.caller import ANONYMOUS, Caller

Context = grpc.aio.ServicerContext[Any, Any]


def caller_of(context: Context, listener: str) -> Caller:
    """Return the client's identity. gRPC calls have no principal, so it only consists of the address."""
    return Caller(ANONYMOUS, host_of(context.peer()), "", listener)


def host_of(peer: str) -> str:
    """Return the "127.0.0.1" of gRPC's "ipv4:127.0.0.1:50000"."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")
