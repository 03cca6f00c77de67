"""Describes a KIP-848 group as a classic one, for tools that only know DescribeGroups, such as kafka_exporter.

Kafka reports such a group as Dead. But Kafka's consumers can choose the classic protocol, and Ottla's cannot.
"""

from ottla.cluster.groups.consumer.reconciliation import ConsumerMember
from ottla.cluster.groups.consumer.state import ConsumerGroupPhase
from ottla.cluster.groups.views import ConsumerGroupView
from ottla.cluster.listeners.assignments import encoded_assignment
from ottla.kraft.metadata.image import MetadataImage
from ottla.wire.consumer_protocol import PROTOCOL_TYPE, VERSION, ConsumerProtocolSubscription, write
from ottla.wire.messages.describe_groups import DescribedGroup, DescribedGroupMember

CLASSIC_STATES = {
    ConsumerGroupPhase.ASSIGNING.value: "PreparingRebalance",
    ConsumerGroupPhase.RECONCILING.value: "CompletingRebalance",
}
"""The other states have the same names in both protocols."""


class DescribedConsumerGroup(DescribedGroup):
    """Marks a KIP-848 group for the guard, which hides its topics as in ConsumerGroupDescribe."""


def as_classic_group(group: ConsumerGroupView, image: MetadataImage) -> DescribedConsumerGroup:
    """Return a group's state, members and assignments. `image` provides the names of topics."""
    return DescribedConsumerGroup(
        group_id=group.group_id,
        group_state=CLASSIC_STATES.get(group.state, group.state),
        protocol_type=PROTOCOL_TYPE,
        protocol_data=group.assignor,
        members=tuple(_member(view.member, image) for view in group.members),
    )


def _member(member: ConsumerMember, image: MetadataImage) -> DescribedGroupMember:
    subscription = ConsumerProtocolSubscription(topics=tuple(member.topics), rack_id=member.rack_id)
    return DescribedGroupMember(
        member_id=member.member_id,
        group_instance_id=member.instance_id,
        client_id=member.client_id,
        client_host=member.client_host,
        member_metadata=write(subscription, VERSION),
        member_assignment=encoded_assignment(member.owned, image),
    )
