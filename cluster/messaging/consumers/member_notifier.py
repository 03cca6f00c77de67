"""Notifies members on other nodes of group changes, and checks that they still exist."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import msgspec

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.coordinators import Coordinators, HostedMember
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.log_access.dependencies import NotServingError
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.common.node_log import get_logger
from ottla.common.rounds import SMALL_SHARE

log = get_logger("consumers")

TIMEOUT_S = 2.0
SWEEP_INTERVAL_S = 5.0
"""The interval of member sweeps.

Hosted members send few heartbeats. A sweep detects members whose leave request was lost, so that their partitions are
reassigned, and wakes members that have missed a notification.
"""


class MemberNotification(msgspec.Struct, frozen=True, array_like=True):
    """A message to the members on one node."""

    wake: Sequence[str] = ()
    """The members that should send a heartbeat."""
    expected: Sequence[str] = ()
    """The members that should exist there."""


NOTIFY_MEMBERS: RpcMethod[MemberNotification, list[str]] = RpcMethod(
    "NotifyMembers", MemberNotification, list[str], TrafficClass.CLIENTS
)
"""Sent by coordinators to the nodes that host members. The reply names expected members that are missing."""


class MemberNotifier:
    """Wakes members on any node and reports those that no longer exist. The next sweep repeats lost messages."""

    def __init__(self, coordinators: Coordinators, registry: ConsumerRegistry, peers: PeerRpc) -> None:
        self._coordinators = coordinators
        self._registry = registry
        self._nodes = peers.register(NOTIFY_MEMBERS, self)

    def wake_members(self, notification: Mapping[int, Sequence[str]]) -> None:
        """Ask members for a heartbeat, given their ids by node."""
        for node_id, member_ids in notification.items():
            with suppress(NotServingError):
                self._registry.supervise(self._wake(node_id, member_ids), f"node {node_id}")

    async def _wake(self, node_id: int, member_ids: Sequence[str]) -> None:
        await self._notify(node_id, MemberNotification(wake=member_ids))

    async def run_member_sweeps(self) -> None:
        """Sweep the members of the groups coordinated here, a few groups at a time, until cancelled."""
        while True:
            shards = self._coordinators.hosted()
            for members in shards:
                await self._sweep_members(members)
                await asyncio.sleep(SWEEP_INTERVAL_S / len(shards))
            if not shards:
                await asyncio.sleep(SWEEP_INTERVAL_S)

    async def _sweep_members(self, members: Iterable[HostedMember]) -> None:
        expected: dict[int, list[str]] = defaultdict(list)
        waking: dict[int, list[str]] = defaultdict(list)
        group_of: dict[str, str] = {}
        yield_budget = YieldBudget(SMALL_SHARE)
        for member in members:
            await yield_budget.pause()
            expected[member.node_id].append(member.member_id)
            if member.needs_heartbeat:
                waking[member.node_id].append(member.member_id)
            group_of[member.member_id] = member.group_id
        for node_id, member_ids in expected.items():
            missing: dict[str, list[str]] = defaultdict(list)
            for member_id in await self._notify(node_id, MemberNotification(waking[node_id], member_ids)):
                missing[group_of[member_id]].append(member_id)
            for group_id, missing_ids in missing.items():
                self._coordinators.expire_members(group_id, missing_ids)

    async def _notify(self, node_id: int, notification: MemberNotification) -> Sequence[str]:
        """Return the expected members that the node does not have; none if it does not answer."""
        try:
            return await self._nodes.call(node_id, notification, TIMEOUT_S)
        except PeerGoneError as error:
            log.debug("a member notification was lost", node=node_id, reason=str(error))
            return ()

    async def handle_rpc(self, notification: MemberNotification) -> list[str]:
        """Wake members, and return the expected members that are not here."""
        self._registry.wake(notification.wake)
        return [member_id for member_id in notification.expected if not self._registry.has(member_id)]
