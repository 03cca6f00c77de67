"""The heartbeats of a consumer group member. It leaves the group when the program stops polling."""

import asyncio
import random
import time
from collections.abc import Callable
from uuid import UUID

from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import DENIALS, BrokerError, ClientError, refused
from ottla.client.membership_state import JOINING, MemberSettings, MembershipState
from ottla.common.concurrency import wait_for_event
from ottla.errors import ErrorCode
from ottla.v1 import groups_pb2 as pb

ATTEMPT_S = 6.0
"""The coordinator answers a heartbeat that changes the group only after it has replicated the change."""
MAX_WAIT_S = 1.0
"""How long a heartbeat is retried. After that a new one is built from the current state."""
LEAVE_MAX_WAIT_S = 5.0
"""Enough for the failover of a coordinator that hangs. Otherwise the partitions would wait for the session timeout."""
RETRY_PAUSE_S = 0.1
MIN_HEARTBEAT_INTERVAL_S = 0.005
"""The minimum time between two heartbeats."""

_FENCED = (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.GROUP_ID_NOT_FOUND)


class GroupMembership:
    """This consumer's membership in a group. Calls `wake` when the next poll has something to do."""

    def __init__(
        self, settings: MemberSettings, link: CoordinatorLink, rng: random.Random, wake: Callable[[], None]
    ) -> None:
        self.settings = settings
        self.state = MembershipState(settings)
        self._link = link
        self._rng = rng
        self._wake = wake
        self.refusal: BrokerError | None = None
        """Why the coordinator has rejected this member or replaced it."""
        self.last_error: Exception | None = None
        self.last_request: pb.ConsumerGroupHeartbeatRequest | None = None
        """The next heartbeat as of the last answer. Another thread may send it while the event loop is blocked."""
        self.confirmed_s = float("-inf")
        """When the coordinator has last confirmed the membership, as time.perf_counter()."""
        self.member_id_prefix = ""
        self.polling = False
        self.polled_s = 0.0
        self._pause_s = 0.0
        self._heartbeat_due = asyncio.Event()
        self._is_confirmed = asyncio.Event()
        self._answered = asyncio.Event()
        self._request_lock = asyncio.Lock()

    def join(self) -> None:
        """Join the group in the background."""
        self.state.join(self.member_id_prefix + str(UUID(int=self._rng.getrandbits(128), version=4)))
        self._heartbeat_due.set()

    def beat_now(self) -> None:
        """Send the next heartbeat at once."""
        self._heartbeat_due.set()

    def take_refusal(self) -> BrokerError | None:
        """Return the error that the next poll must raise, if any.

        A static member that was replaced raises it at every poll until it subscribes again. If it rejoined by itself,
        it would replace the other process in turn.
        """
        refusal = self.refusal
        if refusal is not None and refusal.code != ErrorCode.FENCED_INSTANCE_ID:
            self.refusal = None
        return refusal

    async def run_heartbeats(self) -> None:
        """Send heartbeats while this is a member, until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            await wait_for_event(self._heartbeat_due, self._pause_s if self.state.member_id else None)
            self._heartbeat_due.clear()
            idle_s = 0.0 if self.polling else loop.time() - self.polled_s
            if not self.state.member_id:
                continue
            if idle_s * 1000 > self.settings.max_poll_interval_ms:
                self.last_error = ClientError(
                    f"no poll for {idle_s:.1f} s, max_poll_interval_ms={self.settings.max_poll_interval_ms}: this "
                    f"consumer has left the group, so that other members take over; its next poll joins again"
                )
                await self.leave()
            else:
                await self._send_heartbeat()
                await asyncio.sleep(MIN_HEARTBEAT_INTERVAL_S)

    async def _send_heartbeat(self) -> None:
        state = self.state
        async with self._request_lock:
            request = state.request()
            if not request.member_id:
                return
            try:
                response = await self._link.call(
                    lambda stub, timeout: stub.ConsumerGroupHeartbeat(request, timeout=timeout),
                    refused,
                    timeout_s=ATTEMPT_S,
                    max_wait_s=MAX_WAIT_S,
                )
            except ClientError as error:
                self.last_error = error
                self._pause_s = RETRY_PAUSE_S
                self._refused(request, error)
            else:
                state.answered(request, response)
                self.last_request = state.request()
                self.confirmed_s = time.perf_counter()
                self._pause_s = response.heartbeat_interval_ms / 1000
                self._is_confirmed.set()
        if state.needs_heartbeat:
            self._heartbeat_due.set()
        if state.has_change or self.refusal is not None:
            self._wake()
        self._answered.set()
        self._answered = asyncio.Event()

    def _refused(self, request: pb.ConsumerGroupHeartbeatRequest, error: ClientError) -> None:
        if not isinstance(error, BrokerError) or request.member_id != self.state.member_id:
            return
        joins = request.member_epoch == JOINING
        if error.code == ErrorCode.FENCED_INSTANCE_ID or (joins and not error.retriable):
            self.refusal = error
        elif error.code in DENIALS:
            # The coordinator will remove a member whose heartbeats it refuses.
            self.refusal = error
        elif joins or error.code not in _FENCED:
            return
        self.state.fenced(request)
        self.last_request = None
        # The open call belongs to the old membership. The next membership has a new member id.
        self._link.end_watch_call()
        self._wake()

    async def learns_epoch_after(self, member_id: str, epoch: int, max_wait_s: float) -> bool:
        """Wait until the member epoch has changed. Returns False at the timeout, or if the membership has ended."""
        state = self.state
        try:
            async with asyncio.timeout(max_wait_s):
                while (state.member_id, state.epoch) == (member_id, epoch):
                    self._heartbeat_due.set()
                    await self._answered.wait()
        except TimeoutError:
            return False
        return state.member_id == member_id

    async def watch_member(self) -> None:
        """Keep a call open to the coordinator while this is a member, until cancelled.

        The coordinator uses it to request a heartbeat when it has a change for the member, and to detect the end of
        this process. When the call breaks, the next heartbeat finds the new coordinator.
        """
        while True:
            await self._is_confirmed.wait()
            if self.state.member_id:
                await self._link.watch_member(self.state.member_id, self._heartbeat_due.set)
            self._is_confirmed.clear()
            self._heartbeat_due.set()

    async def leave(self) -> None:
        """Leave the group, so that other members get the partitions at once."""
        request, self.last_request = self.state.leave(), None
        if request is None:
            return
        try:
            async with asyncio.timeout(LEAVE_MAX_WAIT_S), self._request_lock:
                # Wait for a heartbeat that is in flight: it must not arrive after the request to leave.
                await self._link.call(
                    lambda stub, timeout: stub.ConsumerGroupHeartbeat(request, timeout=timeout),
                    refused,
                    max_wait_s=LEAVE_MAX_WAIT_S,
                )
        except (ClientError, TimeoutError) as error:
            # The coordinator detects it by the closed call or the session timeout instead.
            self.last_error = error
        self._link.end_watch_call()
