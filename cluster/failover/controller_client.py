"""Sends requests to the active controller, wherever it currently runs."""

import asyncio
from functools import partial

from ottla.cluster.event_loop.retry import MAX_PAUSE_S, RetryTimeoutError, retry_with_backoff, timeout_on_change
from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import NotControllerError, Refusal
from ottla.kraft.metadata.replies import Refused, Reply
from ottla.kraft.metadata.requests import ControllerRequest
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.quorum_controller import ControllerAnswer, QuorumController

RETRY_S = 0.03
RETRIABLE_CODES = frozenset({ErrorCode.NOT_CONTROLLER, ErrorCode.BROKER_NOT_AVAILABLE})
"""The codes of a node that is not the active controller any more, and of one that does not answer."""

ASK_CONTROLLER: RpcMethod[ControllerRequest, ControllerAnswer] = RpcMethod(
    "Controller", ControllerRequest, ControllerAnswer, TrafficClass.CONTROL
)
"""Sent to the active controller."""


class ControllerUnavailableError(OttlaError):
    """No active controller answered in time."""

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True


class ControllerClient:
    """Sends requests to the active controller, whichever node that currently is."""

    def __init__(
        self, peers: PeerRpc, locator: ControllerLocator, controller: QuorumController, metadata: MetadataCache
    ) -> None:
        """Register for requests. `controller` is this node's own, which answers while it is the active one."""
        self._controllers = peers.register(ASK_CONTROLLER, self, locator)
        self._locator = locator
        self._controller = controller
        self._metadata = metadata

    async def handle_rpc(self, request: ControllerRequest) -> ControllerAnswer:
        """Answer with this node's controller. Raises NotControllerError if it is not the active one; any other error
        travels as the reply `Refused`.
        """
        try:
            return await self._controller.submit(request)
        except NotControllerError:
            raise
        except OttlaError as error:
            return ControllerAnswer(self._metadata.image.offset, Refused(refusal=Refusal.of(error)))

    async def call(self, request: ControllerRequest, timeout_s: float) -> Reply:
        """Return the reply once it is committed and visible in this node's image.

        Raises the controller's refusal, or ControllerUnavailableError.

        A request is sent again after a lost connection or a change of the controller, so the reply may then say that
        the change already exists.
        """
        # Not `call_target`: if the metadata does not arrive in time, another controller must answer.
        attempt = partial(self._attempt_while_leading, request)
        try:
            return await retry_with_backoff(attempt, timeout_s, retry_on=RETRIABLE_CODES, max_pause_s=RETRY_S)
        except RetryTimeoutError as error:
            raise ControllerUnavailableError(f"no active controller answered {error}") from None

    async def call_once(self, request: ControllerRequest, timeout_s: float) -> Reply:
        """Send a request once, without retries. Raises ControllerUnavailableError when the outcome is unknown."""
        try:
            return await self._attempt(request, timeout_s)
        except (PeerGoneError, NotControllerError, TimeoutError) as error:
            raise ControllerUnavailableError(str(error) or "no answer in time") from error

    @property
    def why_unanswered(self) -> str:
        """Return why a request has no answer yet, and the solution."""
        if self._locator.leadership()[0] is None:
            return self._locator.why_missing
        return "the metadata quorum commits slowly: try again, and check the disks and links of its voters"

    async def _attempt_while_leading(self, request: ControllerRequest, timeout_s: float) -> Reply:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + timeout_s
        await self._locator.wait_for_leader(min(timeout_s, MAX_PAUSE_S))
        async with timeout_on_change(self._locator.leadership, ATTEMPT_S):
            return await self._attempt(request, end_s - loop.time())

    async def _attempt(self, request: ControllerRequest, timeout_s: float) -> Reply:
        async with asyncio.timeout(timeout_s):
            answer = await self._controllers.call_target_once(request, timeout_s)
            if isinstance(answer.reply, Refused):
                raise answer.reply.refusal.to_error()
            await self._metadata.applied(answer.offset)
        return answer.reply
