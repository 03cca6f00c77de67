"""ConsumerGroupDescribe over the Kafka protocol (KIP-848)."""

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.consumer.reconciliation import Assignment as Partitions
from ottla.cluster.groups.consumer.state import by_topic
from ottla.cluster.groups.views import ConsumerGroupView, ConsumerMemberView
from ottla.cluster.listeners.kafka.apis.group_admin import GROUP_OPERATIONS
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.services.groups import GroupService
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.messages.consumer_group_describe import (
    Assignment,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    DescribedGroup,
    Member,
    TopicPartitions,
)

CLASSIC_MEMBER, CONSUMER_MEMBER = 0, 1
"""A member that uses the classic protocol, and one that uses the KIP-848 protocol."""


class KafkaConsumerGroupDescribe:
    """Describes KIP-848 groups to Kafka's tools.

    `metadata` provides the names of topics.
    """

    def __init__(self, groups: GroupService, metadata: Metadata) -> None:
        self._groups = groups
        self._metadata = metadata

    async def answer(self, client: Client, request: ConsumerGroupDescribeRequest) -> ConsumerGroupDescribeResponse:
        """Answer ConsumerGroupDescribe."""
        groups = []
        yield_budget = YieldBudget()
        for group_id in request.group_ids:
            await yield_budget.pause()
            try:
                group = self._described(self._groups.describe_consumer(client.caller, group_id))
                if request.include_authorized_operations:
                    group.authorized_operations = GROUP_OPERATIONS
            except OttlaError as error:
                group = DescribedGroup(group_id=group_id, error_code=error.code, error_message=str(error))
            groups.append(group)
        return ConsumerGroupDescribeResponse(groups=tuple(groups))

    def _described(self, group: ConsumerGroupView) -> DescribedGroup:
        return DescribedGroup(
            group_id=group.group_id,
            group_state=group.state,
            group_epoch=group.epoch,
            assignment_epoch=group.assignment_epoch,
            assignor_name=group.assignor,
            members=tuple(self._member(member) for member in group.members),
        )

    def _member(self, view: ConsumerMemberView) -> Member:
        member = view.member
        return Member(
            member_id=member.member_id,
            instance_id=member.instance_id,
            rack_id=member.rack_id,
            member_epoch=member.epoch,
            client_id=member.client_id,
            client_host=member.client_host,
            subscribed_topic_names=member.topics,
            subscribed_topic_regex=member.regex,
            assignment=self._assignment(member.assigned),
            target_assignment=self._assignment(view.target),
            member_type=CONSUMER_MEMBER if member.classic is None else CLASSIC_MEMBER,
        )

    def _assignment(self, partitions: Partitions) -> Assignment:
        """Return the partitions by topic. Deleted topics no longer have a name and are left out."""
        topics = self._metadata.image.topics_by_id
        return Assignment(
            topic_partitions=tuple(
                TopicPartitions(topic_id=topic_id, topic_name=topics[topic_id].name, partitions=numbers)
                for topic_id, numbers in by_topic(partitions).items()
                if topic_id in topics
            )
        )
