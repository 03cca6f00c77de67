"""Identifies the client of a gRPC call."""

from contextvars import ContextVar
from typing import Any
from urllib.parse import unquote

import grpc.aio

from ottla.cluster.security.caller import ANONYMOUS, Caller

Context = grpc.aio.ServicerContext[Any, Any]

_PRINCIPAL: ContextVar[str] = ContextVar("ottla_principal", default=ANONYMOUS)
"""The principal of the call that this task serves."""
_FORWARDED: ContextVar[Caller | None] = ContextVar("ottla_forwarded_caller", default=None)
"""The user in whose name another node makes the call that this task serves."""


def caller_of(context: Context, listener: str) -> Caller:
    """Return the client's identity."""
    return _FORWARDED.get() or Caller(_PRINCIPAL.get(), host_of(context.peer()), "", listener)


def host_of(peer: str) -> str:
    """Return the "127.0.0.1" of gRPC's "ipv4:127.0.0.1:50000"."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")


def set_principal(principal: str) -> None:
    """Name the client of the call that this task serves."""
    _PRINCIPAL.set(principal)


def set_forwarded_caller(caller: Caller) -> None:
    """Serve the call of this task as one of a user whom another node has identified."""
    _FORWARDED.set(caller)
