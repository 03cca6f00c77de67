"""The coordinator's side of Pull: it leases the records of its groups, so one node knows all leases of a group.

When the group's coordinator changes, the leases move with it (`leases.py`). An acknowledgement may therefore come to a
node that does not read the group yet, or no longer does because it was idle. It then begins to read the group.
"""

import asyncio
import math
from collections.abc import Sequence
from contextlib import suppress

from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.messaging.consumers.ack_ids import tag_of
from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions, checked_priorities
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.leases import tag_in
from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.pull_messages import ATTEMPT_S, Acknowledge, PullQuery, PullReply, Receive
from ottla.cluster.messaging.consumers.pulled_group import IDLE_S, NotReadYetError, PulledGroup
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.groups import GroupService
from ottla.cluster.services.metadata_view import MetadataView
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage
from ottla.retries.core.partition_work import QueueLimit

LEASED_RECORDS_MAX = 100_000
LEASED_BYTES_MAX = 256 << 20
"""Limits for the number and size of the records that all clients of a group have leased."""
REBALANCE_MS = 60_000


class PullService:
    """Opens and closes the pulled groups that this node coordinates, and checks the rights of their clients."""

    def __init__(
        self,
        registry: ConsumerRegistry,
        coordinators: Coordinators,
        groups: GroupService,
        metadata_view: MetadataView,
        authorizer: Authorizer,
    ) -> None:
        self._authorizer = authorizer
        self._registry = registry
        self._coordinators = coordinators
        self._group_service = groups
        self._metadata_view = metadata_view
        self._groups: dict[str, PulledGroup] = {}
        """An instance stays until it has released its partitions, so a group never has two."""

    @property
    def has_groups(self) -> bool:
        """Whether this node has yet to release the partitions of a pulled group."""
        return bool(self._groups)

    def ends_in_ms(self, name: str) -> int | None:
        """Return `PulledGroup.idle_in_s` in milliseconds, or None if the group is not pulled here."""
        idle_in_s = self._groups[name].idle_in_s if name in self._groups else None
        return None if idle_in_s is None else math.ceil(1000 * idle_in_s)

    def reached_limit(self, name: str) -> QueueLimit | None:
        """Return `PulledGroup.reached_limit`, or None if the group is not pulled here."""
        return self._groups[name].reached_limit if name in self._groups else None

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
            group.jobs.nack(nack)
        ended, lost = group.jobs.extend(query.extend), await group.jobs.acknowledge(query.ack)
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
        records = await group.pull(request, ends_s - loop.time())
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
        self._coordinators.require_coordinator_of(request.group)
        existing = self._groups.get(request.group)
        if existing is not None and not existing.is_over:
            self._check_rights(request, existing.topics)
            _require_same_options(request, existing)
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


def _require_same_options(request: Receive, group: PulledGroup) -> None:
    """Raise InvalidRequestError if a pull asks for other options than those with which its group is read."""
    if request.topics and set(request.topics) != set(group.topics):
        raise InvalidRequestError(
            f"group {request.group} reads {', '.join(group.topics)}: leave topics out, or use another group"
        )
    if request.priorities and request.priorities != (priorities := group.options.priorities):
        raise InvalidRequestError(f"group {request.group} is read with the priorities {priorities}: use those, or none")
    if request.dead_letter_expired and not group.options.dead_letter_expired:
        raise InvalidRequestError(
            f"group {request.group} is read without dead_letter_expired: to change that, stop its calls for "
            f"{IDLE_S:g} s"
        )


def _has_other_options(request: Receive, group: PulledGroup) -> bool:
    """Return whether a pull needs other options than those with which an acknowledgement has opened its group."""
    has_other_topics = bool(request.topics) and set(request.topics) != set(group.topics)
    return has_other_topics or bool(request.priorities) or request.dead_letter_expired
