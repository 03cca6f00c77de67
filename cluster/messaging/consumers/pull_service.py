"""Pull: any node accepts the call, and the group's coordinator leases the records, so one node knows all leases.

When the group's coordinator changes, the leases move with it (`leases.py`). An acknowledgement may therefore come to a
node that does not read the group yet, or no longer does because it was idle. It then begins to read the group.
"""

import asyncio
import math
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import msgspec

from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.messaging.consumers.ack_ids import check_ack_ids, tag_of
from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions, checked_priorities
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.leases import tag_in
from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.nacks import NegativeAck
from ottla.cluster.messaging.consumers.pulled_group import IDLE_S, NotReadYetError, PulledGroup
from ottla.cluster.messaging.log_access.dependencies import NotServingError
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
RETRY_S = 5.0
"""Even a pull with a shorter wait is retried for this long: an idle group must first claim and read its partitions."""
REPLY_MARGIN_S = 2.0
LEASED_RECORDS_MAX = 100_000
LEASED_BYTES_MAX = 256 << 20
"""Limits for the number and size of the records that all clients of a group have leased."""
REBALANCE_MS = 60_000


class Receive(msgspec.Struct, frozen=True, tag=True):
    """Requests records and leases them for `deadline_ms`."""

    caller: Caller
    group: str
    pull_id: str
    """Identifies the client's call."""
    topics: tuple[str, ...]
    max_records: int
    max_bytes: int
    wait_ms: int
    deadline_ms: int
    priorities: dict[str, int] = {}
    dead_letter_expired: bool = False
    max_deliveries: int = 0
    latest: bool = False
    is_last: bool = False
    """Whether the client gets the reply even if it has no records."""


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
    """The coordinator's reply."""

    records: Sequence[DeliveredRecord] = ()
    """The records that `Receive` has leased."""
    lost: Sequence[str] = ()
    """The ids of an `Acknowledge` that came too late."""
    deleted: int = 0
    """How many records were deleted before the group read them."""
    failures: dict[str, str] = {}
    """Why the previous deliveries of the records have failed, by ack id."""


PULL: RpcMethod[PullQuery, PullReply] = RpcMethod("Pull", PullQuery, PullReply, TrafficClass.CLIENTS)
"""Sent to the coordinator of a group."""


class PullService:
    """Pulls records from coordinators, and leases the records of groups that this node coordinates."""

    def __init__(
        self,
        registry: ConsumerRegistry,
        coordinators: Coordinators,
        groups: GroupService,
        location: CoordinatorLocator,
        metadata_view: MetadataView,
        peers: PeerRpc,
        authorizer: Authorizer,
    ) -> None:
        self._authorizer = authorizer
        self._registry = registry
        self._coordinators = coordinators
        self._group_service = groups
        self._location = location
        self._metadata_view = metadata_view
        self._nodes = peers.register(PULL, self, location)
        self._groups: dict[str, PulledGroup] = {}
        self._timeouts: set[asyncio.Timeout] = set()
        registry.on_close.add(self._end_waits)

    @property
    def has_groups(self) -> bool:
        """Whether this node has yet to release the partitions of a pulled group."""
        return bool(self._groups)

    def new_id(self) -> str:
        """Return a new pull_id."""
        return self._registry.new_id()

    def ends_in_ms(self, name: str) -> int | None:
        """Return `PulledGroup.idle_in_s` in milliseconds, or None if the group is not pulled here."""
        idle_in_s = self._groups[name].idle_in_s if name in self._groups else None
        return None if idle_in_s is None else math.ceil(1000 * idle_in_s)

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
            await self._nodes.call_target(request, ATTEMPT_S)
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
        return await self._nodes.call_target_once(attempt, wait_s + REPLY_MARGIN_S)

    async def settle(self, settle: Acknowledge, max_wait_s: float) -> Sequence[str]:
        """Send acknowledgements to the coordinator. Returns the ack_ids that came too late.

        Raises InvalidRequestError, and PeerGoneError when the coordinator did not answer.
        """
        if not (ack_ids := settle.ack_ids()):
            return ()
        check_ack_ids(ack_ids)
        try:
            reply = await retry_with_backoff(
                lambda _: self._nodes.call_target_once(settle, ATTEMPT_S + REPLY_MARGIN_S), max_wait_s
            )
        except RetryTimeoutError as error:
            raise PeerGoneError(
                f"the node that has the leases of group {settle.group} was not reached {error}"
            ) from None
        return reply.lost

    async def handle_rpc(self, query: PullQuery) -> PullReply:
        """Answer another node's request for a group that this node coordinates."""
        if isinstance(query, Receive):
            return await self._lease(query)
        if isinstance(query, Acknowledge):
            return PullReply(lost=await self._settle_here(query))
        if (group := self._groups.get(query.group)) is not None:
            group.return_unprocessed(query.pull_id, query.ack_ids)
        return PullReply()

    async def _settle_here(self, query: Acknowledge) -> Sequence[str]:
        group = self._groups.get(query.group)
        if group is None or not group.can_settle(query.ack_ids()):
            group = await self._take_over_leases(query)
        if group is None:
            return query.ack_ids()
        self._check_rights(query, group.topics)
        for nack in query.nack:
            group.nack(nack)
        ended, lost = group.extend(query.extend), await group.acknowledge(query.ack)
        if lost and group.is_over:
            # The last commit may have failed. The next reader of the group knows.
            raise NotReadYetError(query.group)
        return [*ended, *lost]

    async def _take_over_leases(self, query: Acknowledge) -> PulledGroup | None:
        """Return the group when it can settle the ids. None if they are all from before a reset, or of other topics."""
        ends_s = asyncio.get_running_loop().time() + ATTEMPT_S
        await self._until_former_has_closed(query.group, ends_s)
        offsets = self._group_service.positions(query.caller, query.group, None)
        topics = {tag: partition.topic for partition, offset in offsets.items() if (tag := tag_in(offset.metadata))}
        valid = [ack_id for ack_id in query.ack_ids() if tag_of(ack_id) in topics]
        if not valid:
            return None
        group = self._groups.get(query.group) or self._open(query, tuple(sorted(set(topics.values()))))
        self._check_rights(query, group.topics)
        valid = [ack_id for ack_id in valid if topics[tag_of(ack_id)] in group.topics]
        await group.until_it_can_settle(valid, ends_s - asyncio.get_running_loop().time())
        return group

    async def _until_former_has_closed(self, name: str, ends_s: float) -> None:
        """Wait while an instance of the group that is over still owns the partitions. Raises NotReadYetError."""
        before = self._groups.get(name)
        if before is not None and before.is_over:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(ends_s):
                    await before.closed.wait()
            if not before.closed.is_set():
                raise NotReadYetError(name)

    async def _lease(self, request: Receive) -> PullReply:
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + request.wait_ms / 1000
        group = self._groups.get(request.group)
        if group is not None and not group.has_pulls and not group.is_over and _has_other_options(request, group):
            self._check_rights(request, request.topics or group.topics)
            group.hand_over()
        await self._until_former_has_closed(request.group, ends_s)
        group = self._group(request)
        group.set_start(latest=request.latest)
        records = await group.pull(
            request.caller,
            request.pull_id,
            request.max_records,
            request.max_bytes,
            ends_s - loop.time(),
            request.deadline_ms / 1000,
            request.max_deliveries,
        )
        try:
            # The client may have lost a right while it waited.
            self._check_rights(request, group.topics)
        except AuthorizationError:
            group.return_unprocessed(request.pull_id)
            raise
        deleted = group.take_deleted() if records or request.is_last else 0
        return PullReply(records, deleted=deleted, failures=group.last_failures(records))

    def _check_rights(self, request: Receive | Acknowledge, topics: Sequence[str]) -> None:
        """Raise AuthorizationError unless the client may consume all topics of the group."""
        operation = "Pull" if isinstance(request, Receive) else "Acknowledge"
        try:
            ConsumerRights(
                self._authorizer, self._metadata_view, request.caller, operation, request.group
            ).require_topics(topics)
        except AuthorizationError as error:
            if error.code is ErrorCode.GROUP_AUTHORIZATION_FAILED:
                raise
            raise AuthorizationError.of_group_topic(request.caller, request.group) from None

    def _group(self, request: Receive) -> PulledGroup:
        """Return the group, and create it if necessary.

        Raises InvalidRequestError when its topics are unknown or differ from the requested ones, and
        NotCoordinatorError when another node coordinates the group.
        """
        self._coordinators.shard(request.group)
        existing = self._groups.get(request.group)
        if existing is not None and not existing.is_over:
            self._check_rights(request, existing.topics)
            if request.topics and set(request.topics) != set(existing.topics):
                raise InvalidRequestError(
                    f"group {request.group} reads {', '.join(existing.topics)}: leave topics out, or use another group"
                )
            if request.priorities and request.priorities != (priorities := existing.options.priorities):
                raise InvalidRequestError(
                    f"group {request.group} is read with the priorities {priorities}: use those, or none"
                )
            if request.dead_letter_expired and not existing.options.dead_letter_expired:
                raise InvalidRequestError(
                    f"group {request.group} is read without dead_letter_expired: to change that, stop its calls for "
                    f"{IDLE_S:g} s"
                )
            return existing
        return self._open(request, request.topics or self._topics_of(request))

    def _open(self, request: Receive | Acknowledge, topics: tuple[str, ...]) -> PulledGroup:
        self._check_rights(request, topics)
        options = ConsumerOptions(
            subscription=GroupSubscription(request.group, topics, "", None, REBALANCE_MS),
            latest=False,
            by_key=True,
            max_records=LEASED_RECORDS_MAX,
            max_bytes=LEASED_BYTES_MAX,
            # Each lease has the limit of its own call.
            max_deliveries=0,
            is_pulled=True,
        )
        if isinstance(request, Receive):
            options = options._replace(
                latest=request.latest,
                priorities=checked_priorities(request.priorities, topics),
                dead_letter_expired=request.dead_letter_expired,
            )
        # All clients of the group share this member, so it must not depend on the rights of the first one.
        member = THIS_BROKER._replace(host=request.caller.host, client_id=request.caller.client_id)
        consumer = self._registry.open(member, options)
        group = self._groups[request.group] = PulledGroup(consumer, options)
        self._registry.supervise(self._run(request.group, group), request.group)
        return group

    def roles_changed(self, _: MetadataImage) -> None:
        """Hand over the groups that this node no longer coordinates."""
        for name, group in self._groups.items():
            if not (group.is_over or self._coordinators.has(name)):
                group.hand_over()

    def _topics_of(self, request: Receive) -> tuple[str, ...]:
        """Return the topics for which the group has committed offsets."""
        offsets = self._group_service.positions(request.caller, request.group, None)
        topics = tuple(sorted({partition.topic for partition in offsets}))
        if not topics:
            raise InvalidRequestError(f"group {request.group} has no committed offsets yet: set topics")
        return topics

    async def _run(self, name: str, group: PulledGroup) -> None:
        try:
            await group.run_until_idle()
        finally:
            group.close()
            if self._groups.get(name) is group:
                del self._groups[name]


def _has_other_options(request: Receive, group: PulledGroup) -> bool:
    """Return whether a pull needs other options than those with which an acknowledgement has opened its group."""
    has_other_topics = bool(request.topics) and set(request.topics) != set(group.topics)
    return has_other_topics or bool(request.priorities) or request.dead_letter_expired
