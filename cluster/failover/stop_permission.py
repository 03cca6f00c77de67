"""Keeps a node that was told to stop running until the controller allows that (`kraft/metadata/safe_stop`)."""

import asyncio

from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger

log = get_logger("broker")

POLL_S = 0.2
QUIET_S, REPEAT_S = 1.0, 10.0
"""A wait is logged after the first time, because a cluster that stops as a whole waits briefly, and then repeatedly."""
NO_CONTROLLER_MS = 5000
"""A node whose lease has ended this long ago stops. The time covers several elections of a controller."""


class StopPermission:
    """Asks the controller whether this node may stop."""

    def __init__(self, lease: BrokerLease) -> None:
        self._lease = lease
        self._obstacle = "the controller has not answered"
        self._granted = asyncio.Event()
        lease.on_stop_answer.add(self._on_answer)

    def _on_answer(self, obstacle: str) -> None:
        self._obstacle = obstacle
        if not obstacle:
            self._granted.set()

    async def wait(self, timeout_s: float) -> None:
        """Return when the node may stop, when it cannot serve anyway, or after `timeout_s`."""
        loop, lease = asyncio.get_running_loop(), self._lease
        deadline_s, next_log_s = loop.time() + timeout_s, loop.time() + QUIET_S
        lease.ask_to_stop()
        while not self._granted.is_set() and lease.registered.is_set():
            left_s = deadline_s - loop.time()
            if lease.expired_ms >= NO_CONTROLLER_MS:
                log.warning("stopping without permission: there is no controller")
                return
            if left_s <= 0:
                log.warning("stopping without permission: safe.stop.timeout.ms has passed", reason=self._obstacle)
                return
            if loop.time() >= next_log_s:
                next_log_s += REPEAT_S
                log.warning("waiting to stop; a second signal ends the wait", reason=self._obstacle, left_s=int(left_s))
            await wait_for_event(self._granted, min(left_s, POLL_S))
