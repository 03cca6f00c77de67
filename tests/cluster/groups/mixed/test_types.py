"""How a group changes its protocol, and how admin requests treat each type."""

from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.groups.errors import (
    GroupIdNotFoundError,
    InconsistentGroupProtocolError,
    NonEmptyGroupError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.kind import GroupKind
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.settings import GroupSettings, MemberClient, MigrationPolicy
from ottla.cluster.groups.views import describe_consumer_group, described, listed
from ottla.errors import ErrorCode, OttlaError
from ottla.wire.messages.heartbeat import HeartbeatRequest
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberIdentity
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from tests.cluster.groups.consumer.harness import G, Harness, all_of, assigned, first_heartbeat, heartbeat

NO_DELAY = GroupSettings(initial_rebalance_delay_ms=0)
OLD_CLIENT = MemberClient("old", "/127.0.0.1", knows_member_id_required=False)
SUBSCRIPTION = b"\x00\x00\x00\x00\x00\x01\x00\x01t\xff\xff\xff\xff"
WHERE = OffsetPartition("t", 0)


def classic_join(harness: Harness) -> PendingReply[Any]:
    pending_reply = harness.pending_reply()
    request = JoinGroupRequest(
        group_id=G,
        session_timeout_ms=10_000,
        rebalance_timeout_ms=10_000,
        protocol_type="consumer",
        protocols=(JoinGroupRequestProtocol(name="range", metadata=SUBSCRIPTION),),
    )
    harness.perform(harness.coordinator.groups.router.join(request, OLD_CLIENT, pending_reply, harness.clock))
    return pending_reply


def leave(harness: Harness, *members: MemberIdentity) -> LeaveGroupResponse:
    pending_reply = harness.pending_reply()
    request = LeaveGroupRequest(group_id=G, members=members)
    harness.perform(harness.coordinator.groups.router.leave(request, pending_reply, harness.clock))
    answer = harness.answers[pending_reply]
    assert isinstance(answer, LeaveGroupResponse)
    return answer


def commit(harness: Harness) -> None:
    request = OffsetCommitRequest(group_id=G, generation_id_or_member_epoch=-1)
    position = CommittedOffset(7, -1, "", harness.clock.wall_ms)
    harness.perform(harness.coordinator.commit(G, {WHERE: position}, request, harness.clock))


def classic_without_members() -> Harness:
    harness = Harness(settings=NO_DELAY)
    joined = harness.answers[classic_join(harness)]
    assert isinstance(joined, JoinGroupResponse)
    assert joined.error_code == ErrorCode.NONE
    leave(harness, MemberIdentity(member_id=joined.member_id))
    assert harness.coordinator.groups.classic.groups[G].state.value == "Empty"
    return harness


def test_a_classic_group_without_members_becomes_a_new_one_and_keeps_its_offsets() -> None:
    harness = classic_without_members()
    commit(harness)
    assert assigned(harness.join("m1")) == all_of(t=3)
    assert harness.coordinator.groups.classic.groups == {}
    harness.reload()
    assert harness.coordinator.groups.classic.groups == {}
    assert harness.phase == "Stable"
    assert harness.coordinator.offsets.of(G)[WHERE].offset == 7


def test_a_classic_group_with_members_stays_one_when_the_policy_says_so() -> None:
    for policy in (MigrationPolicy.DISABLED, MigrationPolicy.DOWNGRADE):
        harness = Harness(settings=replace(NO_DELAY, consumer_migration_policy=policy))
        classic_join(harness)
        with pytest.raises(GroupIdNotFoundError, match=f"policy={policy.value}"):
            harness.join("m1")
        assert harness.coordinator.groups.consumer.groups == {}


def test_a_protocol_change_is_reverted_if_its_write_fails() -> None:
    harness = classic_without_members()
    group = harness.coordinator.groups.classic.groups[G]
    harness.hold = True
    harness.send(first_heartbeat("m1"))
    assert harness.coordinator.groups.classic.groups == {}
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    assert harness.coordinator.groups.classic.groups == {G: group}
    assert harness.coordinator.groups.consumer.groups == {}


def test_a_new_protocol_member_is_unknown_to_the_classic_protocol() -> None:
    harness = Harness()
    harness.join("m1")
    request = HeartbeatRequest(group_id=G, member_id="m1", generation_id=1)
    with pytest.raises(UnknownMemberIdError):
        harness.coordinator.groups.router.heartbeat(request, harness.pending_reply(), harness.clock)


def test_a_new_group_without_members_becomes_a_classic_one() -> None:
    harness = Harness(settings=NO_DELAY)
    harness.join("m1")
    harness.beat("m1", -1)
    commit(harness)
    joined = harness.answers[classic_join(harness)]
    assert isinstance(joined, JoinGroupResponse)
    assert joined.error_code == ErrorCode.NONE
    assert harness.coordinator.groups.consumer.groups == {}
    harness.reload()
    assert harness.coordinator.groups.consumer.groups == {}
    assert harness.coordinator.offsets.of(G)[WHERE].offset == 7


def test_a_classic_join_waits_until_the_group_deletion_is_persisted() -> None:
    harness = Harness(settings=NO_DELAY)
    harness.join("m1")
    harness.beat("m1", -1)
    harness.hold = True
    joining = classic_join(harness)
    assert joining not in harness.answers
    assert harness.coordinator.groups.classic.groups == {}
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    assert isinstance(harness.answers[joining], OttlaError)
    assert harness.phase == "Empty"
    again = classic_join(harness)
    harness.commit()
    assert isinstance(harness.answers[again], JoinGroupResponse)


def test_an_overtaken_classic_join_enters_the_new_protocol_group() -> None:
    harness = Harness(settings=NO_DELAY)
    harness.join("m1")
    harness.beat("m1", -1)
    harness.hold = True
    joining = classic_join(harness)
    harness.send(first_heartbeat("m2"))
    harness.hold = False
    harness.commit()
    joined = harness.answers[joining]
    assert isinstance(joined, JoinGroupResponse)
    assert joined.leader == ""
    assert set(harness.group.committed.members) == {"m2", joined.member_id}


def test_admins_can_list_and_describe_groups() -> None:
    harness = Harness()
    harness.join("m1", server_assignor="range")
    view = describe_consumer_group(harness.coordinator, G, "uniform")
    assert (view.state, view.epoch, view.assignment_epoch, view.assignor) == ("Stable", 1, 1, "range")
    ((member, target),) = view.members
    assert (member.member_id, member.assigned, target) == ("m1", all_of(t=3), all_of(t=3))
    (seen,) = (listed(harness.coordinator, group_id) for group_id in harness.coordinator.group_ids())
    assert (seen.group_type, seen.state, seen.protocol_type) == ("consumer", "Stable", "consumer")
    assert described(harness.coordinator, G).group_type == "consumer"
    assert describe_consumer_group(Harness().coordinator, G, "uniform") is None


def test_uncommitted_state_is_not_visible() -> None:
    harness = Harness()
    harness.join("m1")
    harness.hold = True
    harness.send(heartbeat("m1", -1))
    (seen,) = (listed(harness.coordinator, group_id) for group_id in harness.coordinator.group_ids())
    assert seen.state == "Stable"


def test_an_administrator_takes_members_out() -> None:
    harness = Harness()
    harness.join("m1")
    harness.join("m2", instance_id="two")
    harness.join("m3", instance_id="three")
    answer = leave(
        harness,
        MemberIdentity(member_id="m1"),
        MemberIdentity(member_id="", group_instance_id="two"),
        MemberIdentity(member_id="m1", group_instance_id="three"),
        MemberIdentity(member_id="stranger"),
    )
    unknown = ErrorCode.UNKNOWN_MEMBER_ID
    assert [each.error_code for each in answer.members] == [0, 0, unknown, unknown]
    assert set(harness.group.committed.members) == {"m3"}


def test_only_a_group_without_members_is_deleted_and_its_offsets_with_it() -> None:
    harness = Harness()
    commit(harness)
    harness.join("m1")
    with pytest.raises(NonEmptyGroupError):
        harness.coordinator.delete_group(G)
    assert harness.coordinator.groups.kind_of(G).may_read(G, "t")
    assert not harness.coordinator.groups.kind_of(G).may_read(G, "u")
    harness.beat("m1", -1)
    assert not harness.coordinator.groups.kind_of(G).may_read(G, "t")
    harness.perform(harness.coordinator.delete_group(G))
    assert not harness.coordinator.exists(G)


def test_a_deletion_is_reverted_if_its_write_fails() -> None:
    harness = Harness()
    harness.join("m1")
    harness.beat("m1", -1)
    harness.hold = True
    harness.perform(harness.coordinator.delete_group(G))
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    assert harness.phase == "Empty"


def test_offsets_of_topics_that_are_read_do_not_expire_and_an_unused_group_goes() -> None:
    harness = Harness(settings=GroupSettings(offsets_retention_ms=1_000))
    commit(harness)
    harness.join("m1")
    harness.later(2_000)
    for step in harness.coordinator.expire_offsets(harness.clock):
        harness.perform(step)
    assert harness.coordinator.offsets.of(G)[WHERE].offset == 7
    harness.beat("m1", -1)
    for step in harness.coordinator.expire_offsets(harness.clock):
        harness.perform(step)
    assert not harness.coordinator.exists(G)


def test_a_group_of_another_registered_kind_is_listed_and_keeps_its_id_to_itself() -> None:
    harness = Harness(settings=NO_DELAY)
    kind = Mock(GroupKind, groups={G: object()})
    kind.check_commit.side_effect = GroupIdNotFoundError("it has no offsets")
    harness.coordinator.groups.kinds.append(kind)
    assert harness.coordinator.group_ids() == [G]
    assert described(harness.coordinator, G) is kind.describe.return_value
    with pytest.raises(GroupIdNotFoundError, match="no offsets"):
        commit(harness)
    with pytest.raises(InconsistentGroupProtocolError, match="is a share group"):
        classic_join(harness)
    with pytest.raises(GroupIdNotFoundError, match="is a share group"):
        harness.send(first_heartbeat("m1"))
