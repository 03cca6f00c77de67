"""KIP-848 groups at the Kafka listener: responses to members and tools, and ApiVersions."""

from typing import Any
from unittest.mock import AsyncMock

import pytest

from ottla.client.consumer_protocol import decode_assignment, decode_subscription
from ottla.cluster.coordination.errors import CoordinatorLoadInProgressError, NotCoordinatorError
from ottla.cluster.coordination.state_machine import CoordinatorRequest
from ottla.cluster.groups.consumer.reconciliation import NOTHING
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.listeners.kafka.apis.consumer_group_describe import KafkaConsumerGroupDescribe
from ottla.cluster.listeners.kafka.apis.group_admin import KafkaGroupAdmin
from ottla.cluster.listeners.kafka.apis.group_offsets import KafkaGroupOffsets
from ottla.cluster.listeners.kafka.apis.groups import KafkaGroups
from ottla.cluster.listeners.kafka.features import features
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.services.groups import GroupService
from ottla.errors import ErrorCode
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.wire.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from ottla.wire.messages.describe_groups import DescribeGroupsRequest
from ottla.wire.messages.heartbeat import HeartbeatRequest
from ottla.wire.messages.join_group import JoinGroupRequest
from ottla.wire.messages.leave_group import LeaveGroupRequest
from ottla.wire.messages.list_groups import ListGroupsRequest
from ottla.wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from ottla.wire.messages.sync_group import SyncGroupRequest
from tests.cluster.groups.consumer.harness import G, Harness, all_of, assigned, first_heartbeat, heartbeat, topic_id
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

pytestmark = pytest.mark.virtual_time

IMAGE_OFFSET = 42


def client(version: int) -> Client:
    return Client(ANYBODY, version)


class HarnessClock(SetClock):
    """A clock that shows the time of a group harness."""

    def __init__(self, harness: Harness) -> None:
        super().__init__()
        self._harness = harness

    def now_ms(self) -> int:
        return self._harness.clock.now_ms

    def wall_ms(self) -> int:
        return self._harness.clock.wall_ms


class ListenerUnderTest:
    """The Kafka adapters, with one coordinator that commits immediately in place of all shards."""

    def __init__(self) -> None:
        self.harness = Harness({"t": 3})
        self.ended = self.loads = False
        handler = GroupService(
            self,
            self,
            GroupSettingsSource(self, {}),
            HarnessClock(self.harness),
            AllowAll(),
            AsyncMock(),
            AsyncMock(),
            AsyncMock(),
            AsyncMock(),
        )
        self.groups = KafkaGroups(handler, HarnessClock(self.harness))
        self.describe = KafkaConsumerGroupDescribe(handler, self)
        self.offsets = KafkaGroupOffsets(handler, self)
        self.admin = KafkaGroupAdmin(handler, None, self, None)

    def heartbeat_answered(self, _group_id: str, _member_id: str) -> None:
        """Do nothing: these tests do not cover connections."""

    @property
    def image(self) -> MetadataImage:
        topics = self.harness.topics.by_name
        return MetadataImage(
            topics_by_name=topics,
            topics_by_id={each.topic_id: each for each in topics.values()},
            metadata_level=8,
            offset=IMAGE_OFFSET,
        )

    def require_loaded(self) -> Coordinator:
        if self.loads:
            raise CoordinatorLoadInProgressError("it reads its groups")
        return self.harness.coordinator

    def shard(self, _group_id: str) -> ListenerUnderTest:
        return self

    shard_for_member = shard

    def shards(self) -> list[ListenerUnderTest | EndedShard]:
        return [EndedShard(), self] if self.ended else [self]

    async def call(self, request: CoordinatorRequest[Coordinator, Any]) -> Any:
        self.require_loaded()
        pending_reply = self.harness.pending_reply()
        step: Any = request.decide(self.harness.coordinator, pending_reply, self.harness.clock)
        self.harness.perform(step)
        return self.harness.answers[pending_reply]


async def test_a_member_is_answered_and_a_refusal_has_its_code_and_its_reason() -> None:
    listener = ListenerUnderTest()
    joined = await listener.groups.consumer_heartbeat(client(1), first_heartbeat("m1"))
    assert (joined.error_code, joined.member_epoch) == (ErrorCode.NONE, 1)
    assert assigned(joined) == all_of(t=3)
    fenced = await listener.groups.consumer_heartbeat(client(1), heartbeat("m1", 9, NOTHING))
    assert fenced.error_code == ErrorCode.FENCED_MEMBER_EPOCH
    assert fenced.error_message is not None
    assert "epoch 1" in fenced.error_message


@pytest.mark.parametrize(("version", "code"), [(0, ErrorCode.NONE), (1, ErrorCode.INVALID_REQUEST)])
async def test_from_version_1_on_members_bring_their_ids(version: int, code: ErrorCode) -> None:
    answer = await ListenerUnderTest().groups.consumer_heartbeat(client(version), first_heartbeat(""))
    assert answer.error_code == code


async def test_a_group_is_described_as_it_is() -> None:
    listener = ListenerUnderTest()
    listener.harness.join("m1", instance_id="one", rack_id="r", subscribed_topic_regex="t.*")
    request = ConsumerGroupDescribeRequest(group_ids=(G, "nobody"), include_authorized_operations=True)
    found, missing = (await listener.describe.answer(client(1), request)).groups
    assert (found.group_state, found.group_epoch, found.assignor_name) == ("Stable", 1, "uniform")
    assert found.authorized_operations > 0
    (member,) = found.members
    assert (member.member_id, member.instance_id, member.rack_id) == ("m1", "one", "r")
    assert (member.member_epoch, member.member_type) == (1, 1)
    assert member.subscribed_topic_regex == "t.*"
    (topic,) = member.assignment.topic_partitions
    assert (topic.topic_name, topic.topic_id, topic.partitions) == ("t", topic_id("t"), (0, 1, 2))
    assert member.target_assignment.topic_partitions == (topic,)
    assert missing.error_code == ErrorCode.GROUP_ID_NOT_FOUND


async def test_a_deleted_topic_is_omitted_from_a_description() -> None:
    listener = ListenerUnderTest()
    listener.harness.join("m1")
    listener.harness.set_topics(other=1)
    request = ConsumerGroupDescribeRequest(group_ids=(G,))
    (found,) = (await listener.describe.answer(client(1), request)).groups
    assert found.members[0].assignment.topic_partitions == ()


@pytest.mark.parametrize("version", [0, 6])
async def test_describe_groups_shows_a_consumer_group_as_a_classic_one(version: int) -> None:
    listener, request = ListenerUnderTest(), DescribeGroupsRequest(groups=(G,))
    listener.harness.join("m1")
    (group,) = (await listener.admin.describe(client(version), request)).groups
    assert (group.error_code, group.group_state, group.protocol_type) == (0, "Stable", "consumer")
    (member,) = group.members
    assert member.member_id == "m1"
    assert decode_subscription(member.member_metadata).topics == ("t",)
    assert decode_assignment(member.member_assignment) == (("t", 0), ("t", 1), ("t", 2))
    listener.harness.join("m2")
    (group,) = (await listener.admin.describe(client(version), request)).groups
    assert group.group_state == "CompletingRebalance"
    assert [len(decode_assignment(member.member_assignment)) for member in group.members] == [3, 0]


async def test_a_consumer_group_is_listed_with_its_type() -> None:
    listener = ListenerUnderTest()
    listener.harness.join("m1")
    for wanted, count in ((("Consumer",), 1), (("classic",), 0), ((), 1)):
        listed = await listener.admin.list_all(client(5), ListGroupsRequest(types_filter=wanted))
        assert len(listed.groups) == count
    assert (listed.groups[0].group_type, listed.groups[0].group_state) == ("consumer", "Stable")


class EndedShard:
    """A shard whose leader epoch has ended, but which has not been removed yet."""

    def require_loaded(self) -> Coordinator:
        raise NotCoordinatorError("over")


async def test_groups_that_another_broker_coordinates_by_now_are_left_out_of_the_list() -> None:
    listener = ListenerUnderTest()
    listener.harness.join("m1")
    listener.ended = True
    listed = await listener.admin.list_all(client(5), ListGroupsRequest())
    assert listed.error_code == ErrorCode.NONE
    assert [each.group_id for each in listed.groups] == [G]


@pytest.mark.parametrize(
    ("member", "epoch", "code"),
    [
        ("m1", 1, ErrorCode.NONE),
        (None, -1, ErrorCode.NONE),
        ("m1", 2, ErrorCode.STALE_MEMBER_EPOCH),
        ("m2", 1, ErrorCode.UNKNOWN_MEMBER_ID),
    ],
)
async def test_offset_fetch_validates_the_member_and_its_epoch(member: str | None, epoch: int, code: ErrorCode) -> None:
    listener = ListenerUnderTest()
    listener.harness.join("m1")
    group = OffsetFetchRequestGroup(group_id=G, member_id=member, member_epoch=epoch)
    group.topics = None
    answer = await listener.offsets.fetch(client(9), OffsetFetchRequest(groups=(group,)))
    assert answer.groups[0].error_code == code


def test_features_are_announced_once_there_was_a_controller() -> None:
    found = features(ListenerUnderTest().image, 4)
    assert found.epoch == IMAGE_OFFSET
    assert {each.name: each.max_version_level for each in found.finalized} == {
        "group.version": 1,
        "metadata.version": 8,
        "share.version": 1,
        "transaction.version": 2,
    }
    assert {each.name for each in found.supported} == {
        "group.version",
        "metadata.version",
        "share.version",
        "transaction.version",
    }
    assert features(EMPTY_IMAGE, 4).finalized == ()
    assert features(EMPTY_IMAGE, 4).epoch == -1


def test_old_clients_get_no_supported_feature_that_begins_at_level_zero() -> None:
    announced = features(ListenerUnderTest().image, 3)
    assert [(feature.name, feature.min_version) for feature in announced.supported] == [("metadata.version", 8)]
    assert announced.finalized == features(ListenerUnderTest().image, 4).finalized


async def test_members_get_only_expected_errors_while_groups_load() -> None:
    """aiokafka leaves the group permanently when a heartbeat fails with COORDINATOR_LOAD_IN_PROGRESS."""

    listener = ListenerUnderTest()
    listener.loads = True
    loading = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    beat = await listener.groups.heartbeat(client(4), HeartbeatRequest(group_id=G, member_id="m"))
    synced = await listener.groups.sync(client(5), SyncGroupRequest(group_id=G, member_id="m"))
    joined = await listener.groups.join(client(9), JoinGroupRequest(group_id=G))
    left = await listener.groups.leave(client(5), LeaveGroupRequest(group_id=G))
    newer = await listener.groups.consumer_heartbeat(client(1), first_heartbeat("m1"))
    assert (beat.error_code, synced.error_code) == (ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS)
    assert [each.error_code for each in (joined, left, newer)] == [loading] * 3
