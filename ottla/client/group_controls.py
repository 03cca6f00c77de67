"""The pause and the purges of a group, as its coordinator tells them to a member. Pure."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from ottla.client.records import TopicPartition
from ottla.retries.core.control import PartitionControl, PurgeMark
from ottla.v1 import groups_pb2 as pb


class MemberControls(NamedTuple):
    """What a heartbeat's response says. `purges` has only the member's partitions."""

    is_paused: bool = False
    purges: Mapping[TopicPartition, PurgeMark] = MappingProxyType({})

    @classmethod
    def of_response(cls, response: pb.ConsumerGroupHeartbeatResponse) -> MemberControls:
        """Return the controls in a response. A coordinator of an earlier release sends none."""
        names = {topic.topic_id: topic.topic for topic in response.assignment}
        purges = {
            TopicPartition(names[each.topic_id], each.partition): PurgeMark(each.topic_id, each.end, each.retry_log_end)
            for each in response.purged
            # The assignment leaves out a topic that the member may no longer describe.
            if each.topic_id in names
        }
        return cls(response.paused, purges)

    def of_partition(self, topic_partition: TopicPartition) -> PartitionControl:
        """Return what the owner of a partition must apply."""
        return PartitionControl(self.is_paused, self.purges.get(topic_partition, PurgeMark()))
