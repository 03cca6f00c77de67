"""Sends a Get from any node to the leader of the key's partition, and again until a leader has answered."""

import asyncio
from collections.abc import Awaitable
from functools import partial
from typing import NamedTuple

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff, timeout_on_change
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.messaging.keys.get_leader import GET_KEY, GetKey, GetLeader, KeyState
from ottla.cluster.messaging.reading.cursor import Coverage, Cursor
from ottla.cluster.peers.routes import Route
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.clock import Clock
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.kraft.metadata.required_level import require_level
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Record

SMALL_BYTES = 16 << 10
CONCURRENT_LARGE = 8
"""Thousands of small requests could fill a node with large answers. So a larger record is asked for a second time, by
at most this many calls at once."""
ATTEMPT_S = 6.0
"""An attempt waits only for the transactions that were open when it began, so it should outlast most of them."""
LEADER_SHARE = 0.8
"""The part of an attempt's time for which the leader waits, so that its reason arrives."""
BEGIN_SHARE = 0.75
"""No attempt begins after this part of the call's time. It would fail for being short, and hide the real reason."""
LEADER_CHECK_S = 0.05


class KeyAnswer(NamedTuple):
    """The result of a Get."""

    record: Record | None
    partition: int
    cursor: str


class GetService:
    """Finds the latest record of a key for a client of this node."""

    def __init__(
        self, leader: GetLeader, peers: PeerRpc, metadata_view: MetadataView, clock: Clock, lease: BrokerLease
    ) -> None:
        """`leader` handles the partitions that this node leads."""
        self._peers = peers
        self._leaders = peers.register(GET_KEY, leader)
        self._metadata_view = metadata_view
        self._clock = clock
        self._lease = lease
        self._large_answers = asyncio.Semaphore(CONCURRENT_LARGE)

    async def get(self, caller: Caller, topic: str, key: bytes, chosen: int | None, max_wait_s: float) -> KeyAnswer:
        """Return a key's record, from the partition that the client has `chosen`, or else from that of the key.

        Raises UnknownTopicError, KeyMayBeElsewhereError, KeyIndexFullError, and a retriable error after `max_wait_s`.
        """
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + max_wait_s

        def attempt(_left_s: float) -> Awaitable[KeyAnswer]:
            return self._attempt(caller, topic, key, chosen, min(deadline_s - now_s(), ATTEMPT_S))

        try:
            return await retry_with_backoff(attempt, BEGIN_SHARE * max_wait_s, max_pause_s=LEADER_CHECK_S)
        except RetryTimeoutError as error:
            raise OffsetNotAvailableError(f"the key's state is not known {error}") from None

    async def _attempt(self, caller: Caller, topic: str, key: bytes, chosen: int | None, timeout_s: float) -> KeyAnswer:
        # The age of a cursor decides whether a conflict may be with the request's own commit. The next
        # attempt checks again: a wait here would come on top of the time that the leader gets.
        await self._lease.until_clock_is_compared(timeout_s=0)
        began_ms = self._clock.wall_ms()
        count = len((await self._metadata_view.find_topic(topic, chosen or 0)).partitions)
        require_level(self._metadata_view.image.metadata_level, "Get")
        partition = partition_for_key(key, count) if chosen is None else chosen
        if not 0 <= partition < count:
            raise UnknownTopicError(f"{topic} has no partition {partition}: use a number from 0 to {count - 1}")
        query = partial(GetKey, caller, topic, partition, key, chosen is None)
        state = await self._ask(query, timeout_s, SMALL_BYTES)
        if state.is_too_large:
            async with asyncio.timeout(timeout_s), self._large_answers:
                state = await self._ask(query, timeout_s, None)
        coverage = Coverage().narrowed_to(frozenset([key]))
        cursor = Cursor(state.topic_id, False, {partition: state.position}, coverage, began_ms)
        return KeyAnswer(state.record, partition, cursor.to_text())

    async def _ask(self, query_with: partial[GetKey], timeout_s: float, max_bytes: int | None) -> KeyState:
        query = query_with(int(LEADER_SHARE * timeout_s * 1000), max_bytes)

        def leader() -> tuple[int, Route]:
            registration = self._metadata_view.image.partition(query.topic, query.partition)
            node_id = -1 if registration is None else registration.leader
            return node_id, self._peers.find_route(node_id, GET_KEY.traffic)

        async with timeout_on_change(leader, LEADER_CHECK_S):
            return await self._leaders.call(leader()[0], query, timeout_s)
