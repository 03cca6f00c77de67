"""Notifies members on other nodes of group changes, and checks that they still exist."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import msgspec

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.coordinators import Coordinators, HostedMember
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry, NotServingError
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.common.node_log import get_logger

log = get_logger("consumers")

TIMEOUT_S = 2.0
SWEEP_INTERVAL_S = 5.0
"""The interval of member sweeps.

Hosted members send few heartbeats. A sweep detects members whose leave request was lost, so that their partitions are
reassigned, and wakes members that have missed a notification.
"""
SWEEP_LOOP_SHARE = 0.1
"""The share of time that a sweep may hold the event loop. Sweeps run constantly, and no request waits for them."""


class MemberNotification(msgspec.Struct, frozen=True, array_like=True):
    """A message to the members on one node.

    wake: members that should send a heartbeat. expected: members that should exist there.
    """

    wake: Sequence[str] = ()
    expected: Sequence[str] = ()


NOTIFY_MEMBERS: RpcMethod[MemberNotification, list[str]] = RpcMethod(
    "NotifyMembers", MemberNotification, list[str], TrafficClass.CLIENTS
)
"""Sent by coordinators to the nodes that host members. The reply names expected members that are missing."""


class MemberNotifier:
    """Wakes members on any node and reports those that no longer exist. The next sweep repeats lost messages."""

    def __init__(self, coordinators: Coordinators, deliveries: ConsumerRegistry, peers: PeerRpc) -> None:
        self._coordinators = coordinators
        self._deliveries = deliveries
        self._nodes = peers.register(NOTIFY_MEMBERS, self)

    def wake_members(self, notification: Mapping[int, Sequence[str]]) -> None:
        """Wake members. notification: by node, the ids of members that should send a heartbeat."""
        for node_id, member_ids in notification.items():
            with suppress(NotServingError):
                self._deliveries.supervise(self._wake(node_id, member_ids), f"node {node_id}")

    async def _wake(self, node_id: int, member_ids: Sequence[str]) -> None:
        await self._ask(node_id, MemberNotification(wake=member_ids))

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
        yield_budget = YieldBudget(SWEEP_LOOP_SHARE)
        for each in members:
            await yield_budget.pause()
            expected[each.node_id].append(each.member_id)
            if each.needs_heartbeat:
                waking[each.node_id].append(each.member_id)
            group_of[each.member_id] = each.group_id
        for node_id, member_ids in expected.items():
            missing: dict[str, list[str]] = defaultdict(list)
            for member_id in await self._ask(node_id, MemberNotification(waking[node_id], member_ids)):
                missing[group_of[member_id]].append(member_id)
            for group_id, those in missing.items():
                self._coordinators.expire_members(group_id, those)

    async def _ask(self, node_id: int, notification: MemberNotification) -> Sequence[str]:
        """Return the expected members that the node does not have; none if it does not answer."""
        try:
            return await self._nodes.call(node_id, notification, TIMEOUT_S)
        except PeerGoneError as error:
            log.debug("a member notification was lost", node=node_id, reason=str(error))
            return ()

    async def handle_rpc(self, notification: MemberNotification) -> list[str]:
        """Wake members, and return the expected members that are not here."""
        self._deliveries.wake(notification.wake)
        return [each for each in notification.expected if not self._deliveries.has(each)]
