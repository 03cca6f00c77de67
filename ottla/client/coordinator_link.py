"""The connection to the coordinator of a group or a transactional id, which moves when its node fails."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Literal, NamedTuple

import grpc
import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import UNREACHABLE, BrokerError, ClientError, NoBrokerError, plain_reason
from ottla.common.backoff import Backoff
from ottla.common.concurrency import cancelled_by_us, run_until_first_ends
from ottla.errors import ErrorCode
from ottla.v1 import groups_pb2 as pb
from ottla.v1 import groups_pb2_grpc

FIND_TIMEOUT_S = 2.0
ATTEMPT_TIMEOUT_S = 2.0
MAX_WAIT_S = 30.0
WATCH_S = 1.0
PAUSE_S = 0.005
PAUSE_MAX_S = 0.3

MOVED = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
_RETRIED = (*MOVED, ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.UNSTABLE_OFFSET_COMMIT)


type Attempt[Reply] = Callable[[groups_pb2_grpc.GroupServiceAsyncStub, float], Awaitable[Reply]]
type ChannelAttempt[Reply] = Callable[[grpc.aio.Channel, float], Awaitable[Reply]]


class _MemberWatch(NamedTuple):
    """The open call of a member, and the address of the coordinator that serves it."""

    address: str
    call: grpc.aio.UnaryStreamCall[pb.WatchMemberRequest, pb.WatchMemberResponse]


class CoordinatorLink:
    """Sends requests to the coordinator of one group or transactional id, and finds it again after it has moved."""

    def __init__(
        self, view: ClusterView, key: str, rng: random.Random, kind: Literal["group", "transactional id"] = "group"
    ) -> None:
        self._view = view
        self._key = key
        self._kind = kind
        self._rng = rng
        self._address: str | None = None
        self._watch: _MemberWatch | None = None

    @property
    def address(self) -> str | None:
        """The coordinator's address, if it is known."""
        return self._address

    async def call[Reply](
        self,
        attempt: Attempt[Reply],
        refusal: Callable[[Reply], BrokerError | None],
        *,
        timeout_s: float = ATTEMPT_TIMEOUT_S,
        max_wait_s: float = MAX_WAIT_S,
    ) -> Reply:
        """Send a request to the coordinator. Find the new coordinator and retry when it has moved.

        Args:
            refusal: Returns the error in a response, if any.
            timeout_s: The limit for one attempt. A long attempt ends early when the coordinator has moved.

        Raises:
            BrokerError: The coordinator refuses the request.
            NoBrokerError: There is no coordinator for `max_wait_s`, or no node has ever responded.
        """
        return await self.call_on_channel(
            lambda channel, timeout: attempt(groups_pb2_grpc.GroupServiceStub(channel), timeout),
            refusal,
            timeout_s,
            max_wait_s,
        )

    async def call_on_channel[Reply](
        self,
        attempt: ChannelAttempt[Reply],
        refusal: Callable[[Reply], BrokerError | None],
        timeout_s: float,
        max_wait_s: float,
    ) -> Reply:
        """Do the same as `call`, for a method of any service."""
        return await Backoff(PAUSE_S, PAUSE_MAX_S, growth=1.3, rng=self._rng).retry(
            lambda: self._attempt_request(attempt, refusal, timeout_s),
            max_wait_s,
            lambda error: (isinstance(error, NoBrokerError) or error.code in _RETRIED) and self._view.has_reached_node,
        )

    async def _attempt_request[Reply](
        self, attempt: ChannelAttempt[Reply], refusal: Callable[[Reply], BrokerError | None], timeout_s: float
    ) -> Reply:
        address = self._address or await self.find()
        self._address = address

        def on_channel(channel: grpc.aio.Channel) -> Awaitable[Reply]:
            call = attempt(channel, timeout_s + self._view.patience.extra_s)
            return self._watched(address, call) if timeout_s > ATTEMPT_TIMEOUT_S else call

        try:
            reply = await self._view.call_node(address, on_channel)
        except grpc.aio.AioRpcError as error:
            self._forget(address)
            if error.code() in UNREACHABLE:
                raise NoBrokerError(
                    f"the coordinator of {self._kind} {self._key} at {address}: {plain_reason(error)}"
                ) from None
            raise BrokerError.of_call(error) from error
        refused = refusal(reply)
        if refused is not None:
            if refused.code in MOVED:
                self._forget(address)
            raise refused
        if self._watch is not None and self._watch.address != address:
            # The call to the previous coordinator may still be open, for example when its node is frozen.
            self.end_watch_call()
        return reply

    async def _watched[Reply](self, address: str, call: Awaitable[Reply]) -> Reply:
        """Await a call, but only until the group has another coordinator: a paused node neither responds nor
        disconnects.
        """
        responses: list[Reply] = []

        async def answered() -> None:
            responses.append(await call)

        await run_until_first_ends(answered(), self._until_moved(address))
        if not responses:
            raise NoBrokerError(f"the call to the coordinator of {self._kind} {self._key} was cancelled")
        return responses[0]

    async def _until_moved(self, address: str) -> None:
        while True:
            await asyncio.sleep(WATCH_S)
            try:
                current = await self.find()
            except ClientError:
                continue
            if current != address:
                self._forget(address)
                raise NoBrokerError(f"the coordinator of {self._kind} {self._key} has moved to {current}")

    async def watch_member(self, member_id: str, called: Callable[[], None]) -> None:
        """Keep a call open to the coordinator that answered last, until the call ends.

        Args:
            called: Runs when the coordinator requests a heartbeat.
        """
        address = self._address
        if address is None:
            return
        stub: groups_pb2_grpc.GroupServiceAsyncStub = groups_pb2_grpc.GroupServiceStub(self._view.channel(address))
        call = stub.WatchMember(pb.WatchMemberRequest(group_id=self._key, member_id=member_id))
        self._watch = _MemberWatch(address, call)
        try:
            async for response in call:
                if response.HasField("error"):
                    return
                called()
        except grpc.aio.AioRpcError:
            pass
        except asyncio.CancelledError:
            if cancelled_by_us():
                raise
        finally:
            self._watch = None
            call.cancel()

    def end_watch_call(self) -> None:
        """Cancel the call that `watch_member` keeps open, if there is one."""
        if self._watch is not None:
            self._watch.call.cancel()

    async def find(self) -> str:
        """Return the coordinator's address. Raises BrokerError, NoBrokerError."""
        request = pb.FindCoordinatorRequest()
        (request.group_ids if self._kind == "group" else request.transactional_ids).append(self._key)
        try:
            reply = await self._view.ask_groups(
                lambda stub, timeout: stub.FindCoordinator(request, timeout=timeout), timeout_s=FIND_TIMEOUT_S
            )
        except grpc.aio.AioRpcError as error:
            raise BrokerError.of_call(error) from error
        coordinator = reply.coordinators[0]
        if coordinator.HasField("error"):
            raise BrokerError(coordinator.error)
        return f"{coordinator.host}:{coordinator.port}"

    def _forget(self, address: str) -> None:
        if self._address == address:
            self._address = None
