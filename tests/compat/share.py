"""A share group and its members, driven request by request."""

from collections.abc import Sequence
from typing import Any
from uuid import uuid4

from ottla.records.stream import decode_batches
from ottla.wire.messages import alter_share_group_offsets as altering
from ottla.wire.messages import delete_share_group_offsets as deleting
from ottla.wire.messages import describe_share_group_offsets as describing
from ottla.wire.messages import share_acknowledge, share_fetch
from ottla.wire.messages.share_group_describe import ShareGroupDescribeRequest
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tests.compat.admin_scenarios import SET, alter
from tests.compat.group import Group
from tests.compat.operator_scenarios import GROUP, shown
from tests.compat.produce_scenarios import batch, send
from tests.compat.target import Target, code

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
Acknowledgement = tuple[int, ...]
"""The first offset, the last offset, and the acknowledge types."""


class ShareGroup(Group):
    """A new group id, and a topic with `batches` batches of three records in partition 0."""

    def __init__(self, target: Target, batches: int = 0, topic: str | None = None) -> None:
        super().__init__(target)
        self.topic = topic or target.topic(retention_ms="-1")
        self.topic_id = target.topic_id(self.topic)
        self.leader = target.leader(self.topic)
        self.epochs: dict[str, int] = {}
        for _ in range(batches):
            self.produce(b"1", b"2", b"3")

    def produce(self, *values: bytes) -> None:
        """Append a batch to partition 0."""
        assert send(self.target, self.topic, batch(*values), node=self.leader)[0] == "NONE"

    def configure(self, key: str, value: str) -> None:
        """Change a setting of the group, and wait until the leader and the coordinator have it."""
        assert alter(self.target, GROUP, self.name, (key, SET, value)) == ["NONE"]
        for node in (self.leader, self.node):
            self._await_setting(node, key, value)

    def _await_setting(self, node: tuple[str, int], key: str, value: str) -> None:
        self.target.until(lambda: shown(self.target, GROUP, self.name, key, node=node)[1][0][1] == value)

    def started(self) -> ShareGroup:
        """Create the group at the first record of partition 0. A ShareFetch then needs no heartbeat."""
        self.target.until(lambda: self.reset(0) == ["NONE", [[0, "NONE"]]])
        return self

    def beat(self, member: str = "a", epoch: int | None = None, **fields: Any) -> Any:
        """[error, the assigned partitions if the response has an assignment]."""
        epoch = self.epochs.get(member, 0) if epoch is None else epoch
        fields = {"group_id": self.name, "subscribed_topic_names": None if epoch else (self.topic,), **fields}
        node = fields.pop("node", self.node)
        response = self.target.call(ShareGroupHeartbeatRequest(member_id=member, member_epoch=epoch, **fields), 1, node)
        if not response.error_code:
            self.epochs[member] = max(response.member_epoch, 0)
        topics = response.assignment and response.assignment.topic_partitions
        partitions = None if topics is None else sorted(index for topic in topics for index in topic.partitions)
        return [code(response.error_code), partitions]

    def joined(self, member: str = "a") -> Any:
        """Send heartbeats until the member has partitions, and return them."""
        self.target.until(lambda: bool(self.beat(member)[1]))
        return self.beat(member, subscribed_topic_names=(self.topic,))

    def described(self, node: tuple[str, int] | None = None) -> Any:
        """[error, state, assignor, [id, rack, client id, host, number of topics, partitions] of each member]."""
        request = ShareGroupDescribeRequest(group_ids=(self.name,))
        (group,) = self.target.call(request, 1, node or self.node).groups
        members = sorted(
            [
                *(member.member_id, member.rack_id, member.client_id, member.client_host),
                len(member.subscribed_topic_names),
                sorted(index for topic in member.assignment.topic_partitions for index in topic.partitions),
            ]
            for member in group.members
        )
        return [code(group.error_code), group.group_state, group.assignor_name, members]

    def offsets(self, *partitions: int, version: int = 1, **options: Any) -> Any:
        """[error, [partition, error, start offset, lag]] of these partitions, or else of all that the group has."""
        topic = describing.DescribeShareGroupOffsetsRequestTopic(options.get("topic", self.topic), partitions)
        group = describing.DescribeShareGroupOffsetsRequestGroup(self.name, (topic,) if partitions else None)
        request = describing.DescribeShareGroupOffsetsRequest(groups=(group,))
        (response,) = self.target.call(request, version, options.get("node", self.node)).groups
        entries = sorted(
            [entry.partition_index, code(entry.error_code), entry.start_offset, entry.lag]
            for topic in response.topics
            for entry in topic.partitions
        )
        return [code(response.error_code), entries]

    def lag(self) -> int:
        """Return the number of offsets in partition 0 that are not complete."""
        return int(self.offsets(0)[1][0][3])

    def reset(self, offset: int, partition: int = 0, **options: Any) -> Any:
        """[error, [partition, error]]."""
        entry = altering.AlterShareGroupOffsetsRequestPartition(partition_index=partition, start_offset=offset)
        topic = altering.AlterShareGroupOffsetsRequestTopic(options.get("topic", self.topic), (entry,))
        request = altering.AlterShareGroupOffsetsRequest(group_id=self.name, topics=(topic,))
        response = self.target.call(request, 0, options.get("node", self.node))
        entries = (entry for topic in response.responses for entry in topic.partitions)
        return [code(response.error_code), [[entry.partition_index, code(entry.error_code)] for entry in entries]]

    def delete_offsets(self, **options: Any) -> Any:
        """[error, the error of each topic]."""
        topic = deleting.DeleteShareGroupOffsetsRequestTopic(topic_name=options.get("topic", self.topic))
        request = deleting.DeleteShareGroupOffsetsRequest(group_id=self.name, topics=(topic,))
        response = self.target.call(request, 0, options.get("node", self.node))
        return [code(response.error_code), [code(topic.error_code) for topic in response.responses]]


class ShareSession:
    """The share session of a new member with the leader of partition 0. `target` has its connection."""

    def __init__(self, group: ShareGroup, version: int = 2, target: Target | None = None) -> None:
        self.group = group
        self.epoch = 0
        self.node = group.leader
        self.response: Any = None
        self._version = version
        self._target = target or group.target
        self.member_id = str(uuid4())

    def _call(self, kind: Any, fields: dict[str, Any]) -> list[Any]:
        identity = {"group_id": self.group.name, "member_id": self.member_id, "share_session_epoch": self.epoch}
        request = kind(**identity | fields)
        self.response = self._target.call(request, self._version, self.node)
        if not self.response.error_code:
            self.epoch = request.share_session_epoch + 1
        return [entry for topic in self.response.responses for entry in topic.partitions]

    def fetch(self, *acknowledgements: Acknowledgement, partition: int = 0, **fields: Any) -> Any:
        """[error, [error, error of the acknowledgements, {acquired offset: delivery count}]]. It does not wait.

        A broker may send more records than it has locked, and may leave out a partition without news.
        """
        entry = share_fetch.FetchPartition(partition, _batches(share_fetch.AcknowledgementBatch, acknowledgements))
        topic = share_fetch.FetchTopic(fields.pop("topic_id", self.group.topic_id), (entry,))
        defaults = {"topics": (topic,), "min_bytes": 1, "max_records": 500, "batch_size": 500}
        entries = self._call(share_fetch.ShareFetchRequest, defaults | fields)
        news = ([code(entry.error_code), code(entry.acknowledge_error_code), _deliveries(entry)] for entry in entries)
        return [code(self.response.error_code), *(entry for entry in news if entry != ["NONE", "NONE", {}])]

    def receive(self, **fields: Any) -> Any:
        """Fetch until a response has records or an error. Returns the delivery counts if there is no error."""
        answer: list[Any] = []

        def has_news() -> bool:
            answer[:] = self.fetch(max_wait_ms=500, **fields)
            return answer != ["NONE"]

        self._target.until(has_news)
        return answer[1][2] if answer[0] == "NONE" and answer[1][:2] == ["NONE", "NONE"] else answer

    def acknowledge(self, *acknowledgements: Acknowledgement, partition: int = 0, **fields: Any) -> Any:
        """[error, the error of each partition]."""
        batches = _batches(share_acknowledge.AcknowledgementBatch, acknowledgements)
        entry = share_acknowledge.AcknowledgePartition(partition, batches)
        topic = share_acknowledge.AcknowledgeTopic(fields.pop("topic_id", self.group.topic_id), (entry,))
        entries = self._call(share_acknowledge.ShareAcknowledgeRequest, {"topics": (topic,)} | fields)
        return [code(self.response.error_code), *(code(entry.error_code) for entry in entries)]


def _batches(kind: Any, acknowledgements: Sequence[Acknowledgement]) -> tuple[Any, ...]:
    return tuple(kind(first, last, tuple(types)) for first, last, *types in acknowledgements)


def _deliveries(entry: share_fetch.PartitionData) -> dict[int, int]:
    offsets = [record.offset for record in decode_batches(memoryview(entry.records))]
    return {
        offset: acquired.delivery_count
        for acquired in entry.acquired_records
        for offset in offsets
        if acquired.first_offset <= offset <= acquired.last_offset
    }
