"""Keeps a consumer in its group: it sends heartbeats and applies the coordinator's assignments."""

import asyncio
import random
from collections.abc import Callable, Iterable
from contextlib import nullcontext, suppress
from typing import Protocol

from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.limits.join_limiter import JoinLimiter
from ottla.cluster.messaging.consumers.group_coordinator_client import GroupCoordinatorClient, MemberRef
from ottla.cluster.messaging.consumers.member_protocol import (
    JOINING,
    GroupSubscription,
    MemberPartition,
    MemberProtocol,
)
from ottla.cluster.messaging.consumers.service_epoch import ServiceEpoch
from ottla.cluster.security.caller import Caller
from ottla.common.concurrency import without_cycles
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse

log = get_logger("consumers")

HEARTBEAT_MAX_WAIT_S = 30.0
LEAVE_MAX_WAIT_S = 5.0
MIN_INTERVAL_S = 0.005
"""The shortest time between two heartbeats of a member."""
FENCED = (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.GROUP_ID_NOT_FOUND)


class AssignmentListener(Protocol):
    """Reads the partitions assigned to the member."""

    def membership_confirmed(self) -> None:
        """Resume after the coordinator has confirmed the membership in a new service epoch."""
        ...

    def start_reading(self, partitions: Iterable[MemberPartition], /) -> None:
        """Start reading these partitions."""
        ...

    async def stop_reading(self, partitions: Iterable[MemberPartition], /) -> None:
        """Stop reading these partitions. Returns when other members may own them."""
        ...

    async def lose(self, partitions: Iterable[MemberPartition], /) -> None:
        """Drop partitions that other members already own."""
        ...


class HostedGroupMember:
    """A member of a group from `run_heartbeats` until `leave`."""

    def __init__(
        self,
        groups: GroupCoordinatorClient,
        join_limiter: JoinLimiter,
        service_epoch: ServiceEpoch,
        caller: Caller,
        member_id: str,
        subscription: GroupSubscription,
        rng: random.Random,
    ) -> None:
        self.member_id = member_id
        self._groups = groups
        self._join_limiter = join_limiter
        self._service_epoch = service_epoch
        self._confirmed_epoch = 0
        """The service epoch in which the last answered heartbeat was sent; 0 before the first."""
        self._caller = caller
        self._client = MemberClient(caller.client_id or "grpc", f"/{caller.host}")
        self._membership = MemberProtocol(member_id, subscription)
        self._rng = rng
        self._woken = asyncio.Event()
        """Set when the next heartbeat should not wait for its interval."""

    @property
    def ref(self) -> MemberRef:
        """Return the member's current identity for the coordinator."""
        return MemberRef(self._membership.subscription.group, self.member_id, self._membership.epoch)

    @property
    def has_partitions(self) -> bool:
        """Return whether other members must wait for this one to leave."""
        return self._membership.has_partitions

    @property
    def is_certain(self) -> bool:
        """Return whether the coordinator has confirmed the member since this node last lacked a lease."""
        return self._service_epoch.is_in(self._confirmed_epoch)

    def wake(self) -> None:
        """Send a heartbeat soon, because the coordinator has news."""
        self._woken.set()

    async def run_heartbeats(self, owner: AssignmentListener, on_refusal: Callable[[OttlaError], None]) -> None:
        """Run until cancelled or until the coordinator refuses the member."""
        await without_cycles(self._heartbeat_loop(owner, on_refusal))

    async def _heartbeat_loop(self, owner: AssignmentListener, on_refusal: Callable[[OttlaError], None]) -> None:
        membership = self._membership
        async with asyncio.TaskGroup() as tasks:
            while True:
                service_epoch = await self._service_epoch.begun()
                request = membership.request()
                try:
                    answer = await self._send_heartbeat(request)
                except OttlaError as error:
                    # In the answer to a join, this code means that the id belongs to another type of group.
                    is_other_type = request.member_epoch == JOINING and error.code is ErrorCode.GROUP_ID_NOT_FOUND
                    if is_other_type or error.code not in FENCED:
                        on_refusal(error)
                        return
                    log.info("a consumer rejoins its group", member=self.member_id, reason=str(error))
                    await owner.lose(membership.fenced())
                    continue
                change = membership.answered(request, answer)
                if service_epoch != self._confirmed_epoch:
                    self._confirmed_epoch = service_epoch
                    owner.membership_confirmed()
                if change.begin:
                    owner.start_reading(change.begin)
                if change.end:
                    tasks.create_task(self._stop_reading(owner, change.end))
                await asyncio.sleep(MIN_INTERVAL_S)
                if not membership.needs_heartbeat:
                    with suppress(TimeoutError):
                        # Jitter spreads the heartbeats of members that joined together.
                        pause_s = self._rng.uniform(0.7, 1.0) * answer.heartbeat_interval_ms / 1000
                        async with asyncio.timeout(pause_s):
                            await self._woken.wait()
                self._woken.clear()

    async def _send_heartbeat(self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse:
        joins = request.member_epoch == JOINING
        async with self._join_limiter.turn() if joins else nullcontext():
            return await self._groups.heartbeat(
                self._caller, request, self._client, HEARTBEAT_MAX_WAIT_S, seen=self._service_epoch.offset
            )

    async def _stop_reading(self, owner: AssignmentListener, partitions: frozenset[MemberPartition]) -> None:
        await owner.stop_reading(partitions)
        self._membership.ended(partitions)
        self._woken.set()

    async def leave(self) -> None:
        """Leave the group after `run_heartbeats`, so that its partitions are reassigned at once."""
        with suppress(OttlaError):
            # If this fails, the next member sweep notices that the member is gone.
            await self._groups.heartbeat(self._caller, self._membership.leaving(), self._client, LEAVE_MAX_WAIT_S)
