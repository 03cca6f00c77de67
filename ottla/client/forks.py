"""Raises an error in forked processes, in which gRPC would block forever."""

import os
from weakref import WeakSet

import grpc.aio

from ottla.client.errors import ForkedError


class _Process:
    """The gRPC channels of this process. After a fork, those of the parent are unusable: their threads do not exist
    here.
    """

    def __init__(self) -> None:
        self._channels: WeakSet[grpc.aio.Channel] = WeakSet()
        self._has_used = False
        self._inherited: list[grpc.aio.Channel] | None = None

    def check(self) -> None:
        """Raise ForkedError if the process was forked after gRPC was used."""
        if self._inherited is not None:
            raise ForkedError(
                "this process was forked after Ottla had been used, which gRPC does not support: create "
                "clients only after the fork (gunicorn's post_fork, Celery's worker_process_init), or start processes "
                "with 'spawn'"
            )

    def opened(self, channel: grpc.aio.Channel) -> None:
        """Remember an open channel, which a fork would break."""
        self._has_used = True
        self._channels.add(channel)

    def forked(self) -> None:
        """Mark the process as forked. Keep inherited channels, because closing them makes gRPC end the process."""
        if self._has_used:
            self._inherited = list(self._channels)


process = _Process()
# Windows cannot fork.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=process.forked)
