"""Identifies the client of a gRPC call."""

from contextvars import ContextVar
from functools import lru_cache
from typing import Any
from urllib.parse import unquote

import grpc.aio

from ottla.cluster.security.caller import ANONYMOUS, Caller

Context = grpc.aio.ServicerContext[Any, Any]

_CALLER: ContextVar[Caller | None] = ContextVar("ottla_caller", default=None)


def client_of(peer: str) -> str:
    """Return whose share of the node a call uses: its principal's, or without a login its connection's."""
    caller = _CALLER.get()
    return peer if caller is None or caller.principal == ANONYMOUS else caller.principal


@lru_cache(1024)
def host_of(peer: str) -> str:
    """Return the "127.0.0.1" of gRPC's "ipv4:127.0.0.1:50000"."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")


def set_caller(caller: Caller) -> None:
    """Name the client of the call that this task serves, so that it waits in the queue as its principal."""
    _CALLER.set(caller)
