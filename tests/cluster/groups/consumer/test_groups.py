"""KIP-848 groups, one rule at a time: epochs, assignments and rejections."""

import pytest
from msgspec.structs import replace

from ottla.cluster.groups.consumer.host import HostNode
from ottla.cluster.groups.consumer.members import WAITING_INTERVAL_MS
from ottla.cluster.groups.consumer.reconciliation import NOTHING, MemberState
from ottla.cluster.groups.errors import (
    FencedInstanceIdError,
    FencedMemberEpochError,
    GroupMaxSizeReachedError,
    InvalidGroupRequestError,
    InvalidRegularExpressionError,
    StaleMemberEpochError,
    UnknownMemberIdError,
    UnreleasedInstanceIdError,
    UnsupportedAssignorError,
)
from ottla.cluster.groups.settings import ConsumerTimes, GroupSettings
from ottla.cluster.groups.topics import REGEXES_MAX
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from tests.cluster.groups.consumer.harness import CALLER, G, Harness, all_of, assigned, parts, topic_id

SESSION_MS = 45_000
REBALANCE_MS = 60_000


def test_the_first_member_gets_everything_at_once() -> None:
    harness = Harness({"t": 3})
    answer = harness.join("m1")
    assert (answer.member_id, answer.member_epoch) == ("m1", 1)
    assert answer.heartbeat_interval_ms == 5_000
    assert assigned(answer) == all_of(t=3)
    assert harness.phase == "Stable"


def test_an_unchanged_heartbeat_writes_nothing_and_gets_no_assignment() -> None:
    harness = Harness()
    harness.join("m1")
    before = len(harness.log)
    answer = harness.beat("m1", 1)
    assert (answer.member_epoch, assigned(answer)) == (1, None)
    assert len(harness.log) == before


def test_a_partition_moves_only_after_its_owner_releases_it() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    assert assigned(harness.join("m2")) == NOTHING
    assert harness.phase == "Reconciling"
    # m1 is told to keep one partition. It owns the other as long as it reports both or omits the list.
    told = harness.beat("m1", 1, all_of(t=2))
    kept = assigned(told)
    assert kept is not None
    assert (told.member_epoch, len(kept)) == (2, 1)
    assert harness.group.current.members["m1"].state is MemberState.UNREVOKED_PARTITIONS
    for said in (None, all_of(t=2)):
        harness.beat("m1", 2, said)
        assert assigned(harness.beat("m2", 2, NOTHING)) in (None, NOTHING)
    # m1 releases the partition, and m2 gets it with its next heartbeat.
    assert harness.beat("m1", 2, kept).member_epoch == 2
    assert assigned(harness.beat("m2", 2, NOTHING)) == all_of(t=2) - kept
    assert harness.phase == "Stable"


def test_a_release_counts_only_after_the_revocation_was_sent() -> None:
    """m1 may still be processing the response that assigned it everything, so its empty list is not a release."""
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    told = harness.beat("m1", 1, NOTHING)
    kept = assigned(told)
    assert kept is not None
    assert (told.member_epoch, len(kept)) == (2, 1)
    assert assigned(harness.beat("m2", 2, NOTHING)) in (None, NOTHING)
    # A heartbeat with the previous epoch shows that m1 has not received the revocation either.
    harness.beat("m1", 1, NOTHING)
    assert assigned(harness.beat("m2", 2, NOTHING)) in (None, NOTHING)
    harness.beat("m1", 2, kept)
    assert assigned(harness.beat("m2", 2, NOTHING)) == all_of(t=2) - kept


def test_a_leaving_member_releases_all_partitions() -> None:
    harness = Harness({"t": 4})
    harness.join("m1")
    harness.join("m2")
    harness.settle("m1", "m2")
    assert len(harness.has("m1")) == 2
    answer = harness.beat("m2", -1)
    assert (answer.member_id, answer.member_epoch) == ("m2", -1)
    assert harness.phase == "Assigning"
    harness.settle("m1")
    assert harness.has("m1") == all_of(t=4)
    harness.beat("m1", -1)
    assert harness.phase == "Empty"
    with pytest.raises(UnknownMemberIdError):
        harness.beat("m1", -1)


def test_a_lost_response_is_resent_before_a_newer_assignment() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    kept = assigned(harness.beat("m1", 1, all_of(t=2)))
    assert kept is not None
    # That answer is lost, and meanwhile the group has moved on.
    harness.join("m3")
    again = harness.beat("m1", 1, all_of(t=2))
    assert (again.member_epoch, assigned(again)) == (2, kept)
    harness.settle("m1", "m2", "m3")
    with pytest.raises(FencedMemberEpochError):
        # An older epoch, with partitions that m1 no longer owns.
        harness.beat("m1", 2, all_of(t=2))


@pytest.mark.parametrize("epoch", [2, 7])
def test_a_future_epoch_is_fenced(epoch: int) -> None:
    harness = Harness()
    harness.join("m1")
    with pytest.raises(FencedMemberEpochError):
        harness.beat("m1", epoch, NOTHING)


def test_rejoining_does_not_release_partitions() -> None:
    """An old join heartbeat may arrive late, so the member still owns the partitions that it was told to release."""
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    harness.beat("m1", 1, all_of(t=2))
    answer = harness.join("m1")
    assert answer.member_epoch == 2
    assert assigned(harness.beat("m2", 2, NOTHING)) in (None, NOTHING)
    kept = assigned(answer)
    assert kept is not None
    harness.beat("m1", 2, kept)
    assert assigned(harness.beat("m2", 2, NOTHING)) == all_of(t=2) - kept


def test_unknown_members_are_rejected() -> None:
    harness = Harness()
    with pytest.raises(UnknownMemberIdError):
        harness.beat("m1", 3, NOTHING)
    assert G not in harness.coordinator.groups.consumer.groups
    harness.join("m1")
    for epoch in (3, -1):
        with pytest.raises(UnknownMemberIdError):
            harness.beat("m2", epoch, NOTHING)


def test_a_silent_member_is_removed_after_its_session_timeout() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    harness.settle("m1", "m2")
    harness.later(SESSION_MS - 1)
    harness.settle("m1")
    harness.later(1)
    assert set(harness.group.current.members) == {"m1"}
    harness.settle("m1")
    assert harness.has("m1") == all_of(t=2)
    with pytest.raises(UnknownMemberIdError):
        harness.beat("m2", 2, NOTHING)


def test_a_member_that_revokes_too_late_is_removed() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    harness.beat("m1", 1, all_of(t=2))
    for _ in range(4):
        harness.later(REBALANCE_MS // 4 - 1)
        harness.beat("m1", 2, all_of(t=2))
        harness.beat("m2", 2, NOTHING)
    assert harness.coordinator.next_deadline_ms(G) == harness.clock.now_ms + 4
    harness.later(4)
    assert set(harness.group.current.members) == {"m2"}
    harness.settle("m2")
    assert harness.has("m2") == all_of(t=2)


def test_partitions_are_revoked_one_by_one() -> None:
    """Releasing one partition may take minutes. The others move meanwhile, and the timeout is not extended."""
    harness = Harness({"t": 4})
    harness.join("m1")
    harness.join("m2")
    kept = assigned(harness.beat("m1", 1, all_of(t=4)))
    assert kept is not None
    revoked = sorted(all_of(t=4) - kept)
    harness.later(REBALANCE_MS // 2)
    harness.beat("m1", 2, kept | {revoked[0]})
    assert assigned(harness.beat("m2", 2, NOTHING)) == frozenset([revoked[1]])
    harness.later(REBALANCE_MS // 2)
    assert set(harness.group.current.members) == {"m2"}


def test_a_member_that_revokes_in_time_stays() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    harness.beat("m1", 1, all_of(t=2))
    harness.settle("m1", "m2")
    for _ in range(3):
        harness.later(REBALANCE_MS // 2)
        harness.settle("m1", "m2")
    assert set(harness.group.current.members) == {"m1", "m2"}


def test_a_static_member_that_left_for_a_while_gets_back_what_it_had() -> None:
    harness = Harness({"t": 4})
    harness.join("m1", instance_id="one")
    harness.join("m2", instance_id="two")
    for _ in range(3):
        for member, instance in (("m1", "one"), ("m2", "two")):
            now = harness.group.current.members[member]
            harness.beat(member, now.epoch, now.assigned, instance_id=instance)
    had, epoch = harness.has("m1"), harness.group.current.epoch
    answer = harness.beat("m1", -2, instance_id="one")
    assert answer.member_epoch == -2
    now = harness.group.current.members["m2"]
    harness.beat("m2", now.epoch, now.assigned, instance_id="two")
    assert harness.has("m2").isdisjoint(had)
    back = harness.join("m1-again", instance_id="one")
    assert assigned(back) == had
    assert harness.group.current.epoch == epoch, "nobody else has to move"
    with pytest.raises(FencedInstanceIdError):
        harness.beat("m1", epoch, had, instance_id="one")


def test_a_static_member_returning_to_fewer_partitions_skips_revocation() -> None:
    """The new process owns nothing, so the other partitions are free at once. Its first response has a real epoch."""
    harness = Harness({"t": 4})
    harness.join("m1", instance_id="one")
    harness.beat("m1", -2, instance_id="one")
    harness.join("m2")
    back = harness.join("m1-again", instance_id="one")
    kept = assigned(back)
    assert back.member_epoch == 2
    assert kept is not None
    assert len(kept) == 2
    assert assigned(harness.beat("m2", 2, NOTHING)) == all_of(t=4) - kept


def test_a_group_can_have_its_own_timeouts() -> None:
    """`kafka-configs --entity-type groups`: the timeouts apply from the next heartbeat on."""
    harness = Harness(settings=GroupSettings(own_times={G: ConsumerTimes(50_000, 7_000)}))
    assert harness.join("m1").heartbeat_interval_ms == 7_000
    harness.later(SESSION_MS + 1)
    assert "m1" in harness.group.committed.members
    harness.later(50_000 - SESSION_MS)
    assert "m1" not in harness.group.committed.members
    harness.join("m1")
    harness.coordinator.configure(GroupSettings(own_times={"other": ConsumerTimes(50_000, 7_000)}))
    assert harness.join("m1").heartbeat_interval_ms == 5_000
    harness.later(SESSION_MS)
    assert "m1" not in harness.group.committed.members


def test_a_static_member_that_stays_away_is_out_after_a_session() -> None:
    harness = Harness()
    harness.join("m1", instance_id="one")
    harness.beat("m1", -2, instance_id="one")
    harness.later(SESSION_MS)
    assert harness.phase == "Empty"
    assert harness.group.current.static == {}


def test_a_static_member_is_not_taken_over_before_it_has_left() -> None:
    harness = Harness()
    harness.join("m1", instance_id="one")
    with pytest.raises(UnreleasedInstanceIdError):
        harness.join("m2", instance_id="one")
    assert harness.join("m1", instance_id="one").member_epoch == 1, "its first answer was lost"
    with pytest.raises(UnknownMemberIdError):
        harness.beat("m1", 1, instance_id="another")
    with pytest.raises(FencedInstanceIdError):
        harness.beat("m2", -1, instance_id="one")


def test_new_partitions_and_topics_are_given_out() -> None:
    harness = Harness({"t": 1})
    harness.join("m1", "t", "u")
    assert harness.has("m1") == all_of(t=1)
    harness.set_topics(t=2, other=5)
    assert assigned(harness.beat("m1", 1, all_of(t=1))) == all_of(t=2)
    harness.set_topics(t=2, u=1)
    assert assigned(harness.beat("m1", 2, all_of(t=2))) == all_of(t=2, u=1)
    harness.set_topics(t=2, u=1, other=6)
    assert assigned(harness.beat("m1", 3, all_of(t=2, u=1))) is None
    assert harness.group.current.epoch == 3, "nothing that it reads has changed"
    harness.set_topics(t=2)
    harness.beat("m1", 3, all_of(t=2, u=1))
    harness.beat("m1", 3, all_of(t=2))
    assert harness.has("m1") == all_of(t=2)


def test_a_recreated_topic_is_a_different_topic() -> None:
    harness = Harness({"t": 1})
    harness.join("m1")
    harness.set_topics({"t": 2}, t=1)
    harness.beat("m1", 1, all_of(t=1))
    harness.settle("m1")
    assert {each.topic_id for each in harness.has("m1")} == {topic_id("t", 2)}


def test_a_regular_expression_follows_the_topics() -> None:
    harness = Harness({"orders": 1, "orders-eu": 1, "my-orders": 1})
    fields = {"subscribed_topic_names": (), "subscribed_topic_regex": "orders.*"}
    answer = harness.join("m1", **fields)
    assert assigned(answer) == parts(("orders", 0), ("orders-eu", 0)), "from end to end"
    harness.set_topics(**{"orders": 1, "orders-eu": 1, "orders-us": 1})
    answer = harness.beat("m1", 1, harness.has("m1"))
    assert assigned(answer) == parts(("orders", 0), ("orders-eu", 0), ("orders-us", 0))
    harness.beat("m1", 2, harness.has("m1"), subscribed_topic_names=("orders",), subscribed_topic_regex="")
    harness.beat("m1", 2, parts(("orders", 0)))
    assert harness.has("m1") == parts(("orders", 0))
    assert harness.group.current.regexes == {}


def test_names_and_a_regular_expression_together() -> None:
    harness = Harness({"a": 1, "b": 1, "c": 1})
    answer = harness.join("m1", "a", subscribed_topic_regex="b|x")
    assert assigned(answer) == all_of(a=1, b=1)


def test_regular_expressions_that_nobody_uses_any_more_are_not_remembered_forever() -> None:
    """The topics may stay the same for months, while a member may send a new expression in each heartbeat."""
    harness = Harness({"orders": 1})
    epoch = harness.join("m1", subscribed_topic_regex="orders").member_epoch
    for number in range(2 * REGEXES_MAX):
        regex = f"orders|{number}"
        answer = harness.beat("m1", epoch, harness.has("m1"), subscribed_topic_regex=regex)
        epoch = answer.member_epoch
    assert harness.group.current.regexes == {regex: ("orders",)}
    assert len(harness.topics._matched) <= REGEXES_MAX


@pytest.mark.parametrize("regex", ["a(", "*", "(?<!x)y", "a" * 20_000])
def test_an_invalid_regular_expression_is_rejected(regex: str) -> None:
    harness = Harness()
    with pytest.raises(InvalidRegularExpressionError):
        harness.join("m1", subscribed_topic_regex=regex)
    assert G not in harness.coordinator.groups.consumer.groups


def test_the_most_requested_assignor_is_chosen() -> None:
    harness = Harness({"t": 4})
    harness.join("m1", server_assignor="range")
    harness.join("m2", server_assignor="range")
    harness.join("m3", server_assignor="uniform")
    assert harness.group.current.assignor("uniform") == "range"
    with pytest.raises(UnsupportedAssignorError, match="uniform, range"):
        harness.join("m4", server_assignor="mine")


@pytest.mark.parametrize(
    "wrong",
    [
        {"member": ""},
        {"epoch": -3},
        {"epoch": -2},
        {"instance_id": ""},
        {"rack_id": ""},
        {"rebalance_timeout_ms": -1},
        {"owned": None},
        {"owned": all_of(t=1)},
        {"subscribed_topic_names": None},
    ],
)
def test_invalid_requests_are_rejected(wrong: dict[str, object]) -> None:
    harness = Harness()
    fields: dict[str, object] = {
        "member": "m1",
        "epoch": 0,
        "owned": NOTHING,
        "rebalance_timeout_ms": 1,
        "subscribed_topic_names": ("t",),
    }
    with pytest.raises(InvalidGroupRequestError):
        harness.beat(**(fields | wrong))
    assert G not in harness.coordinator.groups.consumer.groups


def test_before_version_1_the_coordinator_makes_the_id() -> None:
    harness = Harness()
    answer = harness.join("", caller=replace(CALLER, makes_member_id=False))
    assert answer.member_id
    assert harness.beat(answer.member_id, 1, all_of(t=3)).member_epoch == 1


def test_a_full_group_rejects_new_members() -> None:
    harness = Harness(settings=GroupSettings(consumer_max_size=1))
    harness.join("m1", instance_id="one")
    with pytest.raises(GroupMaxSizeReachedError):
        harness.join("m2")
    harness.beat("m1", -2, instance_id="one")
    harness.join("m3", instance_id="one")


def test_offsets_are_committed_and_read_at_the_members_epoch_only() -> None:
    harness = Harness()
    harness.join("m1")

    def commit(member: str, epoch: int) -> None:
        harness.coordinator.check_commit(
            OffsetCommitRequest(group_id=G, member_id=member, generation_id_or_member_epoch=epoch), harness.clock
        )

    commit("m1", 1)
    harness.coordinator.groups.kind_of(G).check_fetch(G, "m1", 1)
    harness.coordinator.groups.kind_of(G).check_fetch(G, None, -1)
    for epoch in (0, 2):
        with pytest.raises(StaleMemberEpochError):
            commit("m1", epoch)
        with pytest.raises(StaleMemberEpochError):
            harness.coordinator.groups.kind_of(G).check_fetch(G, "m1", epoch)
    with pytest.raises(UnknownMemberIdError):
        commit("m2", 1)
    with pytest.raises(UnknownMemberIdError):
        commit("", -1)
    with pytest.raises(UnknownMemberIdError):
        harness.coordinator.groups.kind_of(G).check_fetch(G, "m2", 1)
    harness.beat("m1", -1)
    commit("", -1)
    with pytest.raises(UnknownMemberIdError):
        commit("m1", 1)


def test_offsets_read_before_a_revocation_commit_with_either_epoch() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    kept = assigned(harness.beat("m1", 1, all_of(t=2)))
    for epoch in (1, 2):
        harness.coordinator.groups.kind_of(G).check_fetch(G, "m1", epoch)
    harness.beat("m1", 2, kept)
    with pytest.raises(StaleMemberEpochError):
        harness.coordinator.groups.kind_of(G).check_fetch(G, "m1", 1)


def test_an_unaffected_hosted_member_needs_no_new_epoch_or_write() -> None:
    harness, members = Harness({"t": 2}), [HostNode(1, 7).member_id(each) for each in "abcd"]
    for each in members:
        harness.join(each)
    harness.settle(*members)
    epochs = [harness.group.committed.members[each].epoch for each in members]
    harness.beat(members[3], -1)
    kept = len(harness.log)
    assert harness.beat(members[2], epochs[2]).assignment is None
    assigned_again = len(harness.log)
    assert assigned_again > kept, "somebody has to make the next assignment"
    for member, epoch in zip(members[:3], epochs, strict=False):
        answer = harness.beat(member, epoch)
        assert (answer.member_epoch, answer.assignment) == (epoch, None)
    assert len(harness.log) == assigned_again
    assert harness.phase == "Stable"


def test_a_member_that_waits_for_partitions_asks_more_often() -> None:
    harness = Harness({"t": 2})
    interval_ms = harness.settings.consumer_heartbeat_interval_ms
    assert harness.join("m1").heartbeat_interval_ms == interval_ms
    waits = harness.join("m2")
    assert waits.heartbeat_interval_ms == WAITING_INTERVAL_MS < interval_ms
    told = harness.beat("m1", 1, all_of(t=2))
    assert told.heartbeat_interval_ms == interval_ms
    harness.beat("m1", told.member_epoch, assigned(told))
    assert harness.beat("m2", waits.member_epoch, NOTHING).heartbeat_interval_ms == interval_ms
