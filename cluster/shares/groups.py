"""Share groups for their members and administrators: authorizes and checks requests to the group's coordinator."""

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorLoadInProgressError
from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.consumer.reconciliation import LEAVING
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.errors import GroupIdNotFoundError, GroupMaxSizeReachedError, InvalidGroupRequestError
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.share.groups import check_group_id, check_member_ids
from ottla.cluster.groups.share.state import NO_GROUP, ShareGroupState
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.security.audit.events import AuditKind
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.request_access import RequestAccess
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.group_audit import GroupAudit
from ottla.cluster.shares.core.errors import TooManySharePartitionsError
from ottla.cluster.shares.core.group_requests import ShareHeartbeat
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.cluster.shares.group_states import GroupStates, keys_of
from ottla.cluster.shares.messages import SharePartitionOffsets
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import TopicImage
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse


class ShareGroupService:
    """Serves the share groups that this broker coordinates. All listeners use it.

    Methods raise AuthorizationError and CoordinatorError, and return the errors of topics and partitions.
    """

    def __init__(
        self,
        coordinators: Coordinators,
        states: GroupStates,
        metadata: Metadata,
        authorizer: Authorizer,
        audit: GroupAudit,
        limited_log: RateLimitedLogger,
    ) -> None:
        self._coordinators = coordinators
        self._states = states
        self._metadata = metadata
        self._authorizer = authorizer
        self._audit = audit
        self._limited_log = limited_log

    def rights(self, caller: Caller, request: str) -> RequestAccess:
        """Return the caller's rights for a row in the table of required rights."""
        return RequestAccess(self._authorizer, caller, request)

    async def heartbeat(
        self, caller: Caller, request: ShareGroupHeartbeatRequest, client: MemberClient
    ) -> ShareGroupHeartbeatResponse:
        """Process a heartbeat. If the member's topics have new partitions, their start offsets are stored first."""
        self._authorizer.authorize(caller, "ShareGroupHeartbeat", GROUP, request.group_id)
        check_member_ids(request.group_id, request.member_id)
        rights = self.rights(caller, "ShareGroupHeartbeat")
        if (error := await rights.first_denial(TOPIC, request.subscribed_topic_names or ())) is not None:
            raise error
        if (
            request.group_id in self._states.deleting
            and request.member_id not in self._committed(request.group_id).members
        ):
            raise CoordinatorLoadInProgressError(
                f"offsets of share group {request.group_id} are being deleted: try again"
            )
        shard = self._coordinators.shard(request.group_id)
        heartbeat = ShareHeartbeat(request, client, caller.principal, may_initialize=False)
        with self._logging_refusals(request.group_id):
            answer = await shard.call(replace(heartbeat, may_initialize=True))
        if not isinstance(answer, ShareGroupHeartbeatResponse):
            try:
                await self._states.initialize(shard, request.group_id, answer)
            except TooManySharePartitionsError:
                # The client gives up, and a group with a member could not be deleted.
                await shard.call(replace(heartbeat, request=replace(request, member_epoch=LEAVING)))
                raise
            answer = await shard.call(heartbeat)
        assert isinstance(answer, ShareGroupHeartbeatResponse)
        return answer

    @contextmanager
    def _logging_refusals(self, group_id: str) -> Iterator[None]:
        try:
            yield
        except GroupMaxSizeReachedError as error:
            self._limited_log.write(logging.WARNING, "share group refused", group=group_id, reason=str(error))
            raise

    def _committed(self, group_id: str) -> ShareGroupState:
        group = self._coordinators.shard(group_id).require_loaded().groups.share.groups.get(group_id)
        return NO_GROUP if group is None else group.committed

    def is_share_group(self, group_id: str) -> bool:
        """Return whether the id belongs to a share group. The listener checks the caller's rights."""
        return group_id in self._coordinators.shard(group_id).require_loaded().groups.share.groups

    def partitions(self, group_id: str) -> list[OffsetPartition]:
        """Return the partitions in which a group has a start offset, without checking rights."""
        return [
            OffsetPartition(topic.name, number)
            for topic_id, topic in self._committed(group_id).topics.items()
            if topic_id in self._metadata.image.topics_by_id
            for number in sorted(topic.initialized)
        ]

    async def describe(self, caller: Caller, group_id: str) -> ShareGroupState:
        """Return a group, if the caller may describe all topics of its members. Raises GroupIdNotFoundError."""
        self._authorizer.authorize(caller, "ShareGroupDescribe", GROUP, group_id)
        check_group_id(group_id)
        state = self._committed(group_id)
        if not state.epoch:
            raise GroupIdNotFoundError(f"there is no share group {group_id}")
        if await self.rights(caller, "ShareGroupDescribe").first_denial(TOPIC, sorted(state.subscribed_topics())):
            raise AuthorizationError.of_group_topic(caller, group_id)
        return state

    async def offsets(
        self, caller: Caller, group_id: str, partitions: Iterable[OffsetPartition] | None
    ) -> dict[OffsetPartition, SharePartitionOffsets | OttlaError]:
        """Return the start offset and lag in these partitions, or in all that the group has and the caller may see."""
        self._authorizer.authorize(caller, "DescribeShareGroupOffsets", GROUP, group_id)
        check_group_id(group_id)
        rights, existing = self.rights(caller, "DescribeShareGroupOffsets"), self._metadata.image.topics_by_id
        topics = {key: topic for key, topic in self._committed(group_id).topics.items() if key in existing}
        keys = {
            OffsetPartition(topics[key.topic_id].name, key.partition): key
            for key in keys_of(group_id, {topic_id: topic.initialized for topic_id, topic in topics.items()})
        }
        if partitions is None:
            partitions = await rights.visible_items(keys, lambda partition: (TOPIC, partition.topic))
        results: dict[OffsetPartition, SharePartitionOffsets | OttlaError] = {}
        known, yield_budget = {}, YieldBudget()
        for partition in partitions:
            await yield_budget.pause()
            denial = rights.denial(TOPIC, partition.topic)
            results[partition] = denial or SharePartitionOffsets()
            if denial is None and partition in keys:
                known[keys[partition]] = partition
        return results | {known[key]: result for key, result in (await self._states.describe(known)).items()}

    async def reset_offsets(
        self, caller: Caller, group_id: str, offsets: Mapping[OffsetPartition, int]
    ) -> dict[OffsetPartition, OttlaError | None]:
        """Set the start offsets of an empty group, which is created if necessary. Raises NonEmptyGroupError."""
        self._authorizer.authorize(caller, "AlterShareGroupOffsets", GROUP, group_id)
        check_group_id(group_id)
        rights = self.rights(caller, "AlterShareGroupOffsets")
        errors: dict[OffsetPartition, OttlaError | None] = dict.fromkeys(offsets)
        known, yield_budget = {}, YieldBudget()
        for partition in offsets:
            await yield_budget.pause()
            try:
                topic = self._topic(rights, partition.topic)
                if partition.partition not in topic.partitions:
                    raise UnknownTopicOrPartitionError(f"there is no partition {topic.name}-{partition.partition}")
                if offsets[partition] < -1:
                    raise InvalidGroupRequestError(
                        f"start offset {offsets[partition]}: use an offset, or -1 for share.auto.offset.reset"
                    )
                known[SharePartitionKey(group_id, topic.topic_id, partition.partition)] = partition
            except OttlaError as error:
                errors[partition] = error.with_traceback(None)
        detail = ", ".join(
            f"{name}-{index} to {offsets[OffsetPartition(name, index)]}" for name, index in known.values()
        )
        with self._audit.changing(AuditKind.OFFSETS_RESET, caller, group_id, detail), self._logging_refusals(group_id):
            results = await self._states.reset(group_id, caller.principal, {key: offsets[known[key]] for key in known})
        return errors | {known[key]: result for key, result in results.items() if isinstance(result, OttlaError)}

    async def delete_offsets(self, caller: Caller, group_id: str, names: Sequence[str]) -> dict[str, OttlaError | None]:
        """Delete the states of a group without members in some topics. Raises NonEmptyGroupError."""
        self._authorizer.authorize(caller, "DeleteShareGroupOffsets", GROUP, group_id)
        check_group_id(group_id)
        rights, state = self.rights(caller, "DeleteShareGroupOffsets"), self._committed(group_id)
        errors: dict[str, OttlaError | None] = dict.fromkeys(names)
        known, yield_budget = {}, YieldBudget()
        for name in errors:
            await yield_budget.pause()
            try:
                topic = self._topic(rights, name)
                if topic.topic_id not in state.topics:
                    raise UnknownTopicOrPartitionError(f"share group {group_id} has no offsets in topic {name}")
                known[topic.topic_id] = name
            except OttlaError as error:
                errors[name] = error.with_traceback(None)
        with self._audit.changing(AuditKind.OFFSETS_DELETED, caller, group_id, ", ".join(known.values())):
            failures = await self._states.delete(group_id, known)
        return errors | {known[topic_id]: error for topic_id, error in failures.items()}

    def _topic(self, rights: RequestAccess, name: str) -> TopicImage:
        rights.require(TOPIC, name)
        topic = self._metadata.image.topics_by_name.get(name)
        if topic is None:
            raise UnknownTopicOrPartitionError(f"there is no topic {name!r}")
        return topic
