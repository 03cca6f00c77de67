"""Allocates producer ids from blocks that the controller assigns to this broker."""

import asyncio
import logging

from ottla.cluster.failover.controller_client import ControllerClient, ControllerUnavailableError
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.services.admin import MAX_TIMEOUT_S, max_wait_s
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.replies import ProducerIdBlock
from ottla.kraft.metadata.requests import AllocateProducerIds

log = get_logger("topics")

BLOCK_RETRY_S = 0.1


class ProducerIdManager:
    """One task requests blocks. A commit may take longer than any caller waits, and its block serves the next ones."""

    def __init__(self, controller: ControllerClient, incarnation: Incarnation) -> None:
        self._controller = controller
        self._incarnation = incarnation
        self._next = self._end = 0
        self._needs_block = asyncio.Event()
        self._has_block = asyncio.Event()
        self._limited_log = RateLimitedLogger(log)

    async def next(self, time_left_s: float | None) -> int:
        """Return a producer id that is unique forever. Raises ControllerUnavailableError."""
        wait_s = max_wait_s(time_left_s)
        try:
            async with asyncio.timeout(wait_s):
                while self._next >= self._end:
                    self._has_block.clear()
                    self._needs_block.set()
                    await self._has_block.wait()
        except TimeoutError:
            reason = self._controller.why_unanswered
            raise ControllerUnavailableError(f"no producer id was allocated within {wait_s:.3g} s: {reason}") from None
        producer_id = self._next
        self._next += 1
        return producer_id

    async def request_blocks(self) -> None:
        """Request a block whenever a caller has found no id left, until cancelled."""
        while await self._needs_block.wait():
            own = self._incarnation
            request = AllocateProducerIds(node_id=own.node_id, broker_epoch=own.broker_epoch)
            try:
                reply = await self._controller.call(request, MAX_TIMEOUT_S)
            except OttlaError as error:
                self._limited_log.write(logging.INFO, "no producer ids yet", reason=str(error))
                await asyncio.sleep(BLOCK_RETRY_S)
                continue
            assert isinstance(reply, ProducerIdBlock), reply
            self._next, self._end = reply.first_id, reply.first_id + reply.count
            self._needs_block.clear()
            self._has_block.set()
