"""Pull: any node accepts the call, and the group's coordinator leases the records, so one node knows all leases.

When the group's coordinator changes, the old one leases nothing more. It still accepts acknowledgements for a few
seconds, then the new one continues after the acknowledged records.
"""

import asyncio
import math
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import msgspec

from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.messaging.consumers.ack_ids import parse_ack_id
from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions, checked_priorities
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry, NotServingError
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.pulled_group import IDLE_S, PulledGroup
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.caller import THIS_BROKER, Caller
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.groups import GroupService
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage

log = get_logger("consumers")

ATTEMPT_S = 5.0
"""How long one attempt waits for records. If the coordinator does not answer, another one may have replaced it."""
ANSWER_S = 2.0
OUT_MAX = 100_000
OUT_BYTES_MAX = 256 << 20
"""Limits for the number and size of the records that all clients of a group have leased."""
REBALANCE_MS = 60_000
HAND_OVER_S = 5.0
"""How long a former coordinator still accepts acknowledgements of the records that it has leased."""


class Receive(msgspec.Struct, frozen=True, tag=True):
    """Requests records and leases them for `deadline_ms`. pull_id: identifies the client's call."""

    caller: Caller
    group: str
    pull_id: str
    topics: tuple[str, ...]
    max_records: int
    max_bytes: int
    wait_ms: int
    deadline_ms: int
    priorities: dict[str, int] = {}
    dead_letter_expired: bool = False


class NegativeAck(msgspec.Struct, frozen=True, array_like=True):
    """Refuses a record, which is redelivered after `after_ms`, or never with `reject`."""

    ack_id: str
    after_ms: int
    reject: bool


class Acknowledge(msgspec.Struct, frozen=True, tag=True, rename={"nack": "refuse"}):
    """Acknowledges or refuses records, or extends their leases."""

    caller: Caller
    group: str
    ack: Sequence[str]
    nack: Sequence[NegativeAck]
    extend: Sequence[str]

    def ack_ids(self) -> list[str]:
        """Return the ids of all records in this request."""
        return [*self.ack, *(nack.ack_id for nack in self.nack), *self.extend]


class ReturnRecords(msgspec.Struct, frozen=True, tag=True):
    """Returns records whose client has disconnected or did not receive them."""

    caller: Caller
    group: str
    pull_id: str
    ack_ids: Sequence[str] = ()


PullQuery = Receive | Acknowledge | ReturnRecords


class PullReply(msgspec.Struct, frozen=True):
    """The coordinator's answer. records: for `Receive`. lost: for `Acknowledge`, the ids that came too late."""

    records: Sequence[DeliveredRecord] = ()
    lost: Sequence[str] = ()


PULL: RpcMethod[PullQuery, PullReply] = RpcMethod("Pull", PullQuery, PullReply, TrafficClass.CLIENTS)
"""Sent to the coordinator of a group, or to the node that has leased records."""


class PullService:
    """Pulls records from coordinators, and leases the records of groups that this node coordinates."""

    def __init__(
        self,
        deliveries: ConsumerRegistry,
        coordinators: Coordinators,
        groups: GroupService,
        location: CoordinatorLocator,
        metadata_view: MetadataView,
        peers: PeerRpc,
        authorizer: Authorizer,
    ) -> None:
        self._authorizer = authorizer
        self._deliveries = deliveries
        self._coordinators = coordinators
        self._handler = groups
        self._location = location
        self._metadata_view = metadata_view
        self._nodes = peers.register(PULL, self, location)
        self._groups: dict[str, PulledGroup] = {}
        self._limits: set[asyncio.Timeout] = set()
        deliveries.on_close.add(self._end_waits)

    def new_id(self) -> str:
        """Return a new pull_id."""
        return self._deliveries.new_id()

    async def pull_records(self, wanted: Receive, max_wait_s: float) -> PullReply:
        """Return the next records. If the client disconnects and this is cancelled, other clients get them at once.

        Raises NotServingError when this node is about to stop. The client can continue at another node.
        """
        self._deliveries.check_open()
        try:
            async with asyncio.timeout(None) as limit:
                self._limits.add(limit)
                return await self._receive(wanted, max_wait_s)
        except (asyncio.CancelledError, PeerGoneError, TimeoutError) as error:
            self.return_unprocessed(ReturnRecords(wanted.caller, wanted.group, wanted.pull_id))
            if isinstance(error, TimeoutError):
                self._deliveries.check_open()
            raise
        finally:
            self._limits.discard(limit)

    def _end_waits(self) -> None:
        now_s = asyncio.get_running_loop().time()
        for limit in self._limits:
            limit.reschedule(now_s)

    def return_unprocessed(self, what: ReturnRecords) -> None:
        """Return records to the coordinator in the background. If this node is stopping, their leases expire."""
        with suppress(NotServingError):
            self._deliveries.supervise(self._take_back(what), what.group)

    async def _take_back(self, what: ReturnRecords) -> None:
        try:
            await self._nodes.call_target(what, ATTEMPT_S)
        except OttlaError as error:
            log.info("records were not returned", group=what.group, reason=str(error))

    async def _receive(self, wanted: Receive, max_wait_s: float) -> PullReply:
        """Return the coordinator's next records, or an empty reply after `max_wait_s`."""
        loop = asyncio.get_running_loop()
        left_s, deadline_s = max_wait_s, loop.time() + max_wait_s
        reply = PullReply()
        while left_s > 0 and not reply.records:
            try:
                reply = await retry_with_backoff(partial(self._poll_once, wanted), left_s, ATTEMPT_S)
            except RetryTimeoutError as error:
                raise PeerGoneError(f"{self._location.describe(wanted)} was not reached {error}") from None
            left_s = deadline_s - loop.time()
        return reply

    async def _poll_once(self, wanted: Receive, wait_s: float) -> PullReply:
        # Rounded up: a wait of 0 ms would repeat the request without a pause until the deadline.
        asked = msgspec.structs.replace(wanted, wait_ms=math.ceil(1000 * wait_s))
        return await self._nodes.call_target_once(asked, wait_s + ANSWER_S)

    async def settle(self, settle: Acknowledge, max_wait_s: float) -> Sequence[str]:
        """Send acknowledgements to the nodes that have leased the records. Returns the ack_ids that came too late.

        Raises InvalidRequestError, and PeerGoneError when a node that is alive did not answer.
        """
        parts: dict[int, Acknowledge] = {}
        for name in ("ack", "nack", "extend"):
            for each in getattr(settle, name):
                node_id = parse_ack_id(each.ack_id if isinstance(each, NegativeAck) else each).node_id
                part = parts.get(node_id)
                if part is None:
                    part = parts[node_id] = Acknowledge(settle.caller, settle.group, [], [], [])
                getattr(part, name).append(each)
        calls = [self._settle_at(node_id, part, max_wait_s) for node_id, part in parts.items()]
        if len(calls) == 1:
            # The usual case needs no task.
            return await calls[0]
        return [ack_id for lost in await asyncio.gather(*calls) for ack_id in lost]

    async def _settle_at(self, node_id: int, part: Acknowledge, max_wait_s: float) -> Sequence[str]:
        async def attempt(_timeout_s: float) -> Sequence[str]:
            lender = self._metadata_view.current_image().brokers.get(node_id)
            if lender is None or lender.fenced:
                return part.ack_ids()
            return (await self._nodes.call(node_id, part, ATTEMPT_S + ANSWER_S)).lost

        try:
            return await retry_with_backoff(attempt, max_wait_s)
        except RetryTimeoutError as error:
            raise PeerGoneError(
                f"node {node_id}, which has leased records of group {part.group}, was not reached {error}"
            ) from None

    async def handle_rpc(self, question: PullQuery) -> PullReply:
        """Answer another node's request for a group that this node coordinates."""
        if isinstance(question, Receive):
            return PullReply(records=await self._lease(question))
        found_group = self._groups.get(question.group)
        if isinstance(question, ReturnRecords):
            if found_group is not None:
                found_group.return_unprocessed(question.pull_id, question.ack_ids)
            return PullReply()
        if found_group is None:
            return PullReply(lost=question.ack_ids())
        self._check_rights(question, found_group.topics)
        for nack in question.nack:
            found_group.nack(nack.ack_id, nack.after_ms, reject=nack.reject)
        lost = found_group.extend(question.extend)
        return PullReply(lost=[*lost, *await found_group.acknowledge(question.ack)])

    async def _lease(self, asked: Receive) -> Sequence[DeliveredRecord]:
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + asked.wait_ms / 1000
        before = self._groups.get(asked.group)
        if before is not None and before.is_over:
            # The previous instance still accepts acknowledgements and owns the partitions.
            with suppress(TimeoutError):
                async with asyncio.timeout_at(ends_s):
                    await before.closed.wait()
            if not before.closed.is_set():
                return []
        group = self._group(asked)
        records = await group.pull(
            asked.pull_id, asked.max_records, asked.max_bytes, ends_s - loop.time(), asked.deadline_ms / 1000
        )
        try:
            # The client may have lost a right while it waited.
            self._check_rights(asked, group.topics)
        except AuthorizationError:
            group.return_unprocessed(asked.pull_id)
            raise
        return records

    def _check_rights(self, asked: Receive | Acknowledge, topics: Sequence[str]) -> None:
        """Raise AuthorizationError unless the client may consume all topics of the group."""
        request = "Pull" if isinstance(asked, Receive) else "Acknowledge"
        try:
            ConsumerRights(self._authorizer, self._metadata_view, asked.caller, request, asked.group).require_topics(
                topics
            )
        except AuthorizationError as error:
            if error.code is ErrorCode.GROUP_AUTHORIZATION_FAILED:
                raise
            raise AuthorizationError.of_group_topic(asked.caller, asked.group) from None

    def _group(self, asked: Receive) -> PulledGroup:
        """Return the group, and create it if necessary.

        Raises InvalidRequestError when its topics are unknown or differ from the requested ones, and
        NotCoordinatorError when another node coordinates the group.
        """
        self._coordinators.shard(asked.group)
        found = self._groups.get(asked.group)
        if found is not None and not found.is_over:
            self._check_rights(asked, found.topics)
            if asked.topics and set(asked.topics) != set(found.topics):
                raise InvalidRequestError(
                    f"group {asked.group} reads {', '.join(found.topics)}: leave topics out, or use another group"
                )
            if asked.priorities and asked.priorities != (priorities := found.options.priorities):
                raise InvalidRequestError(
                    f"group {asked.group} is read with the priorities {priorities}: use those, or none"
                )
            if asked.dead_letter_expired and not found.options.dead_letter_expired:
                raise InvalidRequestError(
                    f"group {asked.group} is read without dead_letter_expired: to change that, stop its calls for "
                    f"{IDLE_S:g} s"
                )
            return found
        topics = asked.topics or self._topics_of(asked)
        self._check_rights(asked, topics)
        wanted = GroupSubscription(asked.group, topics, "", None, REBALANCE_MS)
        priorities = checked_priorities(asked.priorities, topics)
        options = ConsumerOptions(
            wanted, False, True, OUT_MAX, OUT_BYTES_MAX, 0, priorities, asked.dead_letter_expired, clients_wait=True
        )
        # All clients of the group share this member, so it must not depend on the rights of the first one.
        member = THIS_BROKER._replace(host=asked.caller.host, client_id=asked.caller.client_id)
        consumer = self._deliveries.open(member, options)
        group = self._groups[asked.group] = PulledGroup(consumer, options)
        self._deliveries.supervise(self._run(asked.group, group), asked.group)
        return group

    def roles_changed(self, _: MetadataImage) -> None:
        """Hand over the groups that this node no longer coordinates."""
        for name, group in self._groups.items():
            if not (group.is_over or self._coordinators.has(name)):
                group.hand_over(HAND_OVER_S)

    def _topics_of(self, asked: Receive) -> tuple[str, ...]:
        """Return the topics for which the group has committed offsets."""
        kept = self._handler.positions(asked.caller, asked.group, None)
        topics = tuple(sorted({each.topic for each in kept}))
        if not topics:
            raise InvalidRequestError(f"group {asked.group} has no committed offsets yet: set topics")
        return topics

    async def _run(self, name: str, group: PulledGroup) -> None:
        try:
            await group.run_until_idle()
        finally:
            group.close_group()
            if self._groups.get(name) is group:
                del self._groups[name]
