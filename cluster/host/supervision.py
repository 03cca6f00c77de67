"""Decides when the nodes of a host start, start again and stop. Pure."""

import math
from collections.abc import Iterable
from typing import NamedTuple

from ottla.common.child_process import RestartBackoff

PAUSES_S = (0.1, 0.5, 1.0, 2.0)
"""The pauses before restarts. One more failure in a row stops the host."""
STABLE_S = 60.0
"""A node that has run this long begins again with the first pause."""


class NodeFailure(NamedTuple):
    """Why a node has ended."""

    reason: str
    needs_operator: bool = False
    """Whether a setting, a port or the data directory has refused it."""


class Supervision:
    """The schedule of a host's processes."""

    def __init__(self, stop_timeout_s: float) -> None:
        self.error = ""
        """The first reason why the host has failed."""
        self.kill_at_s = math.inf
        """When the nodes that have not stopped are killed."""
        self._stop_timeout_s = stop_timeout_s
        self._backoffs: dict[int, RestartBackoff] = {}
        self._start_at_s: dict[int, float] = {}

    @property
    def is_stopping(self) -> bool:
        """Whether no node starts any more."""
        return self.kill_at_s < math.inf

    @property
    def deadline_s(self) -> float:
        """When there is something to do, unless an event comes first."""
        return self.kill_at_s if self.is_stopping else min(self._start_at_s.values(), default=math.inf)

    def add_nodes(self, node_ids: Iterable[int]) -> None:
        """Schedule the first start of those nodes that are new."""
        for node_id in node_ids:
            if node_id not in self._backoffs:
                self._backoffs[node_id] = RestartBackoff(PAUSES_S, STABLE_S)
                self._start_at_s[node_id] = -math.inf

    def take_due(self, now_s: float) -> list[int]:
        """Return the nodes to start now."""
        due = [node_id for node_id, at_s in self._start_at_s.items() if at_s <= now_s and not self.is_stopping]
        for node_id in due:
            del self._start_at_s[node_id]
        return due

    def stop(self, now_s: float) -> None:
        """Record that the nodes were told to stop."""
        self.kill_at_s = min(self.kill_at_s, now_s + self._stop_timeout_s)

    def node_ended(self, node_id: int, failure: NodeFailure | None, now_s: float) -> float | None:
        """Return the pause before the node's restart, or None if the host stops. A clean stop has no `failure`."""
        if self.is_stopping:
            if failure is not None:
                self.error = self.error or f"node {node_id} did not stop cleanly: {failure.reason}"
            return None
        reason, needs_operator = failure or NodeFailure("another program has stopped it")
        backoff = self._backoffs[node_id]
        is_first_run = not backoff.failures
        pause_s = backoff.note_failure(now_s)
        if needs_operator and is_first_run:
            self.error = f"node {node_id} cannot start: {reason}"
        elif backoff.failures > len(PAUSES_S):
            self.error = (
                f"node {node_id} has ended {backoff.failures} times in a row, so all nodes of this host were stopped. "
                f"The last reason: {reason}"
            )
        else:
            self._start_at_s[node_id] = backoff.restart_at_s
            return pause_s
        self.stop(now_s)
        return None
