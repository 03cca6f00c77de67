"""The caller's side of Pull: any node accepts a call, and passes it to the group's coordinator (`pull_service.py`).

It repeats each request until a coordinator answers, so a client does not notice that the coordinator changes.
"""

import asyncio
import math
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import msgspec

from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.messaging.consumers.ack_ids import check_ack_ids
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.pull_messages import (
    ATTEMPT_S,
    Acknowledge,
    PullQuery,
    PullReply,
    Receive,
    ReturnRecords,
)
from ottla.cluster.messaging.log_access.dependencies import NotServingError
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.peers.rpc import RpcEndpoint
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

log = get_logger("consumers")

RETRY_S = 5.0
"""Even a pull with a shorter wait is retried for this long: an idle group must first claim and read its partitions."""
REPLY_MARGIN_S = 2.0


class PullClient:
    """Pulls and settles records at the coordinators of their groups."""

    def __init__(
        self, registry: ConsumerRegistry, location: CoordinatorLocator, coordinators: RpcEndpoint[PullQuery, PullReply]
    ) -> None:
        self._registry = registry
        self._location = location
        self._coordinators = coordinators
        self._timeouts: set[asyncio.Timeout] = set()
        """Those of the waiting pulls, which end when this node begins to stop."""
        registry.on_close.add(self._end_waits)

    def new_id(self) -> str:
        """Return a new pull_id."""
        return self._registry.new_id()

    async def pull_records(self, request: Receive, timeout_s: float) -> PullReply:
        """Return the next records. If the client disconnects and this is cancelled, other clients get them at once.

        `timeout_s` limits both the request's wait and the retries.

        Raises NotServingError when this node is about to stop. The client can continue at another node.
        """
        self._registry.check_open()
        try:
            async with asyncio.timeout(None) as limit:
                self._timeouts.add(limit)
                return await self._receive(request, timeout_s)
        except (asyncio.CancelledError, PeerGoneError, TimeoutError) as error:
            self.return_unprocessed(ReturnRecords(request.caller, request.group, request.pull_id))
            if isinstance(error, TimeoutError):
                self._registry.check_open()
            raise
        finally:
            self._timeouts.discard(limit)

    def _end_waits(self) -> None:
        now_s = asyncio.get_running_loop().time()
        for limit in self._timeouts:
            limit.reschedule(now_s)

    def return_unprocessed(self, request: ReturnRecords) -> None:
        """Return records to the coordinator in the background. If this node is stopping, their leases expire."""
        with suppress(NotServingError):
            self._registry.supervise(self._send_return(request), request.group)

    async def _send_return(self, request: ReturnRecords) -> None:
        try:
            await self._coordinators.call_target(request, ATTEMPT_S)
        except OttlaError as error:
            log.info("records were not returned", group=request.group, reason=str(error))

    async def _receive(self, request: Receive, timeout_s: float) -> PullReply:
        """Return the coordinator's next records, or an empty reply if it has found none during the request's wait."""
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + timeout_s
        wait_ends_s = min(now_s() + request.wait_ms / 1000, deadline_s)
        poll = partial(self._poll_once, request, wait_ends_s)
        while True:
            try:
                reply = await retry_with_backoff(poll, min(max(wait_ends_s - now_s(), RETRY_S), timeout_s), ATTEMPT_S)
            except RetryTimeoutError as error:
                raise PeerGoneError(f"{self._location.describe(request)} has not served the pull {error}") from None
            replied_s = now_s()
            if reply.records or reply.deleted or replied_s >= wait_ends_s:
                return reply
            timeout_s = deadline_s - replied_s

    async def _poll_once(self, request: Receive, wait_ends_s: float, attempt_s: float) -> PullReply:
        left_s = wait_ends_s - asyncio.get_running_loop().time()
        wait_s = min(max(left_s, 0.001), attempt_s)
        # Rounded up: a shorter wait would repeat the request without a pause until the wait ends.
        attempt = msgspec.structs.replace(request, wait_ms=math.ceil(1000 * wait_s), is_last=left_s <= attempt_s)
        return await self._coordinators.call_target_once(attempt, wait_s + REPLY_MARGIN_S)

    async def settle(self, settle: Acknowledge, max_wait_s: float) -> Sequence[str]:
        """Send acknowledgements to the coordinator. Returns the ack_ids that came too late.

        Raises InvalidRequestError, and PeerGoneError when the coordinator did not answer.
        """
        if not (ack_ids := settle.ack_ids()):
            return ()
        check_ack_ids(ack_ids)

        async def attempt(left_s: float) -> PullReply:
            # The client must get the reason before its own deadline ends the call.
            async with asyncio.timeout(left_s):
                return await self._coordinators.call_target_once(settle, ATTEMPT_S + REPLY_MARGIN_S)

        try:
            reply = await retry_with_backoff(attempt, max_wait_s)
        except RetryTimeoutError as error:
            raise PeerGoneError(
                f"the node that has the leases of group {settle.group} was not reached {error}"
            ) from None
        return reply.lost
