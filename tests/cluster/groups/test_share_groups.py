"""The members of share groups, their assignment, and the records that store them."""

import random
from collections import Counter
from typing import Any
from unittest import mock
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.errors import FencedMemberEpochError, GroupIdNotFoundError, GroupMaxSizeReachedError
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.records.share import ShareGroupMemberMetadataValue
from ottla.cluster.groups.settings import GroupSettings, MemberClient
from ottla.cluster.groups.share import groups
from ottla.cluster.groups.share.state import NEW_MEMBER, NO_GROUP, GroupTopic, ShareGroupState, changed_records
from ottla.cluster.groups.step import GroupStep
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.cluster.shares.core.group_requests import ShareHeartbeat
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

NOW = Timestamps(0, 0)


class Harness:
    def __init__(self) -> None:
        self.coordinator = Coordinator(GroupSettings(share_max_size=3), random.Random(1))
        self.log: list[GroupRecord] = []

    def decide(self, member_id: str, epoch: int = 0, group_id: str = "g", principal: str = "User:app") -> GroupStep:
        request = ShareGroupHeartbeatRequest(
            group_id=group_id, member_id=member_id, member_epoch=epoch, subscribed_topic_names=None if epoch else ("t",)
        )
        heartbeat = ShareHeartbeat(request, MemberClient("c", "/h"), principal, False)
        return heartbeat.decide(self.coordinator, PendingReply(1), NOW)

    def commit(self, step: GroupStep) -> Any:
        self.log += step.records
        if step.on_commit is not None:
            step.on_commit()
        return step.answers[0].response if step.answers else None

    def heartbeat(self, member_id: str, epoch: int = 0) -> Any:
        return self.commit(self.decide(member_id, epoch))

    def successor(self) -> Coordinator:
        coordinator = Coordinator(GroupSettings(), random.Random(2))
        for record in self.log:
            coordinator.read(*record.encoded(), NOW)
        coordinator.loaded(NOW)
        return coordinator


@given(st.integers(1, 20), st.integers(1, 20))
def test_every_member_and_partition_is_assigned_and_the_load_is_even(members: int, partitions: int) -> None:
    member = NEW_MEMBER._replace(subscription=ShareGroupMemberMetadataValue(subscribed_topic_names=("t",)))
    topic = GroupTopic("t", frozenset({partitions}), frozenset(range(partitions)))
    state = ShareGroupState(1, {str(number): member for number in range(members)}, {UUID(int=1): topic})
    assigned = [state.target_assignment(member_id)[0].partitions for member_id in state.members]
    sharing = Counter(partition for numbers in assigned for partition in numbers)
    assert sharing.keys() == topic.initialized
    assert min(map(len, assigned)) >= partitions / members
    assert members / partitions <= min(sharing.values()) <= max(sharing.values()) < members / partitions + 2


def test_a_member_may_repeat_a_heartbeat_whose_response_was_lost() -> None:
    harness = Harness()
    first = harness.heartbeat("a").member_epoch
    harness.heartbeat("b")
    lost = harness.heartbeat("a", first)
    assert lost.assignment is not None
    assert harness.heartbeat("a", first) == lost
    with pytest.raises(FencedMemberEpochError):
        harness.heartbeat("a", lost.member_epoch + 1)
    assert harness.heartbeat("a").member_epoch == lost.member_epoch, "Q4: a member may always join again"


def test_a_full_group_refuses_only_new_members() -> None:
    harness = Harness()
    for member_id in "abca":
        harness.heartbeat(member_id)
    with pytest.raises(GroupMaxSizeReachedError, match=r"group\.share\.max\.size=3"):
        harness.heartbeat("d")


def test_an_answer_waits_for_the_records_that_it_depends_on_and_a_failed_write_is_undone() -> None:
    harness = Harness()
    step = harness.decide("a")
    assert not harness.decide("a").answers
    assert len(step.answers) == 2
    assert step.on_failure is not None
    step.on_failure(CoordinatorNotAvailableError())
    assert not harness.coordinator.exists("g")


def test_the_next_coordinator_has_the_same_group_until_it_is_deleted() -> None:
    harness = Harness()
    for member_id, epoch in (("a", 0), ("b", 0), ("a", 1), ("b", -1), ("a", -1)):
        harness.heartbeat(member_id, epoch)
        assert harness.successor().groups.share.current("g") == harness.coordinator.groups.share.current("g")
    assert harness.coordinator.expire_offsets(Timestamps(0, 2**60)) == []
    harness.commit(harness.coordinator.delete_group("g"))
    assert harness.successor().group_ids() == harness.coordinator.group_ids() == []


@pytest.mark.parametrize("producer", [None, ProducerIdAndEpoch(1, 0)])
def test_a_share_group_takes_no_committed_offsets(producer: ProducerIdAndEpoch | None) -> None:
    harness = Harness()
    harness.heartbeat("a")
    request = OffsetCommitRequest(group_id="g", generation_id_or_member_epoch=-1)
    with pytest.raises(GroupIdNotFoundError, match="is a share group"):
        harness.coordinator.commit("g", {}, request, NOW, producer)


def test_the_subscriptions_of_a_group_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(groups, "SUBSCRIPTIONS_MAX", 2)
    harness = Harness()
    for member_id in "aba":
        harness.heartbeat(member_id)
    with pytest.raises(GroupMaxSizeReachedError, match="subscribe to 3 topics"):
        harness.heartbeat("c")


def test_a_group_remembers_only_the_latest_deleted_topics(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ottla.cluster.groups.share.state.DELETED_TOPICS_MAX", 2)
    topics = GroupTopic("latest", initialized=frozenset({0})), GroupTopic("subscribed"), GroupTopic("first")
    state = ShareGroupState(1, {}, {UUID(int=number): topic for number, topic in enumerate(topics)})
    state = state.following(TopicsSnapshot({}), {"subscribed"})
    assert list(state.topics.values()) == [GroupTopic("latest"), GroupTopic("subscribed")]


@pytest.mark.parametrize(("deleted", "is_skipping_allowed"), [("ab", True), ("abt", False), ("tab", False)])
def test_a_group_that_has_forgotten_a_deleted_topic_reads_unknown_topics_from_their_start(
    deleted: str, is_skipping_allowed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ottla.cluster.groups.share.state.DELETED_TOPICS_MAX", 2)
    topics = {UUID(int=number): GroupTopic(name, initialized=frozenset({0})) for number, name in enumerate(deleted)}
    state = ShareGroupState(1, {}, topics).following(TopicsSnapshot({}), ())
    harness = Harness()
    harness.log += changed_records("g", NO_GROUP, state)
    state = harness.successor().groups.share.current("g")
    created = mock.Mock(topic_id=UUID(int=9), partitions={0: None})
    topic = state.following(TopicsSnapshot({"t": created}), {"t"}).topics[created.topic_id]
    # Only an initializing partition starts where `share.auto.offset.reset` says.
    assert (set(topic.partitions), bool(topic.initializing)) == ({0}, is_skipping_allowed)


def test_one_principal_gets_half_of_the_room_for_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(groups, "GROUPS_MAX", 4)
    harness = Harness()
    harness.heartbeat("a")
    pending = harness.decide("a", group_id="second")
    with pytest.raises(GroupMaxSizeReachedError, match=r"User:app has its part.*`ottla groups delete`"):
        harness.decide("a", group_id="third")
    harness.commit(pending)
    harness.coordinator = harness.successor()
    harness.commit(harness.decide("a", group_id="other", principal="User:other"))
    harness.heartbeat("a", -1)
    assert len(harness.coordinator.groups.share.limit.refusals()) == 2
    harness.commit(harness.coordinator.delete_group("g"))
    assert not harness.coordinator.groups.share.limit.refusals()
