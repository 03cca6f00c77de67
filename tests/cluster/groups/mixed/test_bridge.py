"""Members of both protocols in one group, and migration between them (KIP-848)."""

from typing import Any

import pytest
from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.groups.consumer.reconciliation import NOTHING
from ottla.cluster.groups.errors import (
    FencedInstanceIdError,
    GroupIdNotFoundError,
    IllegalGenerationError,
    InconsistentGroupProtocolError,
    RebalanceInProgressError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.settings import GroupSettings, MemberClient, MigrationPolicy
from ottla.errors import ErrorCode
from ottla.wire.messages.join_group import JoinGroupResponse
from tests.cluster.groups.consumer.harness import G, all_of, assigned, first_heartbeat, heartbeat, parts
from tests.cluster.groups.mixed.harness import REBALANCE_MS, SESSION_MS, BridgeHarness

NO_DELAY = GroupSettings(initial_rebalance_delay_ms=0)
T4 = all_of(t=4)
FIRST, SECOND = parts(("t", 0), ("t", 1)), parts(("t", 2), ("t", 3))


def harness_of(partitions: int = 4, **settings: Any) -> BridgeHarness:
    return BridgeHarness({"t": partitions}, replace(NO_DELAY, **settings))


def test_an_upgrade_of_a_classic_group_keeps_all_assignments() -> None:
    harness = harness_of()
    generation, (one, two) = harness.settled_classic(FIRST, SECOND)
    joined = harness.join("new")
    assert joined.member_epoch == generation + 1
    assert assigned(joined) == NOTHING
    assert harness.coordinator.groups.classic.groups == {}
    assert (harness.has(one), harness.has(two)) == (FIRST, SECOND)
    assert harness.classic_heartbeat(one, generation) == "REBALANCE_IN_PROGRESS"
    assert harness.may_commit(one, generation) == "NONE", "what it has read until now"
    before = harness.group.current
    harness.reload()
    assert harness.group.current == before


def test_a_cooperative_member_revokes_before_a_partition_moves() -> None:
    harness = harness_of(3)
    generation, (old,) = harness.settled_classic(all_of(t=3), protocols=("cooperative-sticky",))
    new = harness.join("new")
    options: dict[str, Any] = {"protocols": ("cooperative-sticky",)}
    again = harness.classic_join(old, owned=all_of(t=3), **options)
    assert (again.leader, again.members, again.protocol_name) == ("", (), "cooperative-sticky")
    assert again.generation_id == generation, "it still has everything"
    keeps = harness.classic_sync(old, generation, protocol="cooperative-sticky")
    assert len(keeps) == 2
    assert assigned(harness.beat("new", new.member_epoch, NOTHING)) in (None, NOTHING)
    assert harness.classic_heartbeat(old, generation) == "REBALANCE_IN_PROGRESS"
    assert harness.may_commit(old, generation) == "NONE"
    harness.reload()
    freed = harness.classic_join(old, owned=keeps, **options)
    assert freed.generation_id == new.member_epoch
    assert harness.may_commit(old, generation) == "ILLEGAL_GENERATION"
    assert assigned(harness.beat("new", new.member_epoch, NOTHING)) == all_of(t=3) - keeps
    assert harness.classic_sync(old, freed.generation_id, protocol="cooperative-sticky") == keeps
    assert harness.classic_heartbeat(old, freed.generation_id) == "NONE"
    assert harness.phase == "Stable"


def test_an_eager_member_releases_its_partitions_by_joining() -> None:
    harness = harness_of(2)
    generation, (old,) = harness.settled_classic(all_of(t=2))
    epoch = harness.join("new").member_epoch
    again = harness.classic_join(old)
    assert again.generation_id == epoch == generation + 1
    assert harness.may_commit(old, generation) == "ILLEGAL_GENERATION"
    got = assigned(harness.beat("new", epoch, NOTHING))
    assert got is not None
    assert harness.classic_sync(old, epoch) == all_of(t=2) - got
    assert len(got) == 1


def test_a_classic_member_joins_members_of_the_new_protocol_whatever_the_policy() -> None:
    harness = harness_of(2, consumer_migration_policy=MigrationPolicy.DISABLED)
    harness.join("new")
    required = harness.classic_join(caller=MemberClient("old", "/127.0.0.1"))
    assert required.error_code == ErrorCode.MEMBER_ID_REQUIRED
    joined = harness.classic_join(required.member_id, caller=MemberClient("old", "/127.0.0.1"))
    assert (joined.error_code, joined.generation_id) == (0, 2)
    assert harness.classic_sync(joined.member_id, 2) == NOTHING, "the other has not let go yet"
    assert harness.classic_heartbeat(joined.member_id, 2) == "NONE"
    told = harness.beat("new", 1, all_of(t=2))
    keeps = assigned(told)
    assert keeps is not None
    harness.beat("new", told.member_epoch, keeps)
    assert harness.classic_heartbeat(joined.member_id, 2) == "REBALANCE_IN_PROGRESS"
    assert harness.classic_join(joined.member_id).generation_id == 2
    assert harness.classic_sync(joined.member_id, 2) == all_of(t=2) - keeps
    assert harness.classic_heartbeat(joined.member_id, 2) == "NONE"


def test_a_waiting_member_must_rejoin_when_the_protocol_changes() -> None:
    harness = harness_of()
    one = harness.ask_join()
    two = harness.ask_join()
    member = harness.answers[one].member_id
    assert two not in harness.answers
    harness.hold = True
    harness.send(first_heartbeat("new"))
    assert two not in harness.answers, "not before it is kept"
    harness.commit()
    assert isinstance(harness.answers[two], RebalanceInProgressError)
    assert harness.classic_heartbeat(member, 1) == "REBALANCE_IN_PROGRESS"


def test_a_member_keeps_partitions_from_an_older_generation() -> None:
    """The member had to rejoin twice before it got a new assignment, so it still reads the partitions it reports."""
    harness = harness_of(4)
    options: dict[str, Any] = {"protocols": ("cooperative-sticky",)}
    harness.settled_classic(T4, **options)
    (one,) = harness.classic.members
    second = harness.ask_join(**options)
    harness.ask_join(one, owned=T4, **options)
    third = harness.ask_join(**options)
    assert harness.classic.state.value == "PreparingRebalance"
    assert harness.answers[second].member_id in harness.classic.members
    harness.join("new")
    assert isinstance(harness.answers[third], RebalanceInProgressError)
    assert harness.has(one) == T4


def test_an_upgrade_is_reverted_if_its_write_fails() -> None:
    harness = harness_of()
    generation, (one, _) = harness.settled_classic(FIRST, SECOND)
    group = harness.classic
    harness.hold = True
    harness.send(first_heartbeat("new"))
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    harness.hold = False
    assert harness.coordinator.groups.classic.groups == {G: group}
    assert harness.coordinator.groups.consumer.groups == {}
    assert harness.classic_heartbeat(one, generation) == "NONE"


def test_an_incompatible_group_is_not_upgraded() -> None:
    harness = harness_of(consumer_max_size=1)
    harness.settled_classic(FIRST, SECOND)
    with pytest.raises(GroupIdNotFoundError, match=r"group\.consumer\.max\.size=1"):
        harness.join("new")
    assert harness.classic.state.value == "Stable"
    with pytest.raises(UnknownMemberIdError):
        harness.beat("new", 3)
    harness = harness_of()
    _, (one,) = harness.settled_classic(T4)
    harness.classic.members[one].assignment = b"no Kafka"
    with pytest.raises(GroupIdNotFoundError, match="consumer protocol"):
        harness.join("new")
    harness.classic.protocol_type = "connect"
    with pytest.raises(GroupIdNotFoundError, match="connect"):
        harness.join("new")


def test_a_group_that_reads_an_unknown_topic_is_upgraded_later() -> None:
    harness = harness_of()
    generation, (old,) = harness.settled_classic(T4)
    harness.set_topics(u=1)
    with pytest.raises(CoordinatorNotAvailableError, match="reads t"):
        harness.join("new")
    assert harness.classic_heartbeat(old, generation) == "NONE"
    harness.set_topics(t=4)
    harness.join("new")
    assert harness.has(old) == T4


def mixed(harness: BridgeHarness) -> tuple[str, int]:
    """Form a stable group of a KIP-848 member and an eager classic one. Returns the latter's id and generation."""
    _, (old,) = harness.settled_classic(all_of(t=2))
    harness.join("new")
    generation = harness.classic_join(old).generation_id
    harness.classic_sync(old, generation)
    harness.beat("new", generation, NOTHING)
    harness.settle("new")
    assert harness.phase == "Stable"
    return old, generation


def test_the_group_is_a_classic_one_again_when_the_last_new_member_leaves() -> None:
    harness = harness_of(2)
    old, generation = mixed(harness)
    harness.beat("new", -1)
    assert harness.coordinator.groups.consumer.groups == {}
    assert harness.classic.state.value == "PreparingRebalance"
    assert harness.classic_heartbeat(old, generation) == "REBALANCE_IN_PROGRESS"
    assert harness.may_commit(old, generation) == "NONE"
    joined = harness.classic_join(old)
    assert (joined.generation_id, joined.leader) == (generation + 1, old)
    assert harness.classic_sync(old, generation + 1, assignments={old: all_of(t=2)}) == all_of(t=2)


def test_a_new_coordinator_of_a_downgraded_group_asks_all_to_rejoin() -> None:
    harness = harness_of(2)
    old, generation = mixed(harness)
    harness.beat("new", -1)
    harness.reload()
    assert harness.coordinator.groups.consumer.groups == {}
    assert harness.classic_heartbeat(old, generation) == "REBALANCE_IN_PROGRESS"
    assert harness.coordinator.next_deadline_ms(G) is not None


def test_a_group_is_downgraded_when_its_last_new_member_expires_or_is_removed() -> None:
    harness = harness_of(2)
    old, generation = mixed(harness)
    for _ in range(9):
        harness.later(5_000)
        if harness.coordinator.groups.classic.groups:
            break
        assert harness.classic_heartbeat(old, generation) == "NONE"
    assert set(harness.classic.members) == {old}
    harness = harness_of(2)
    old, _ = mixed(harness)
    harness.classic_leave("new")
    assert set(harness.classic.members) == {old}


def test_the_policy_can_forbid_a_downgrade() -> None:
    for policy in (MigrationPolicy.DISABLED, MigrationPolicy.UPGRADE):
        harness = harness_of(2)
        old, generation = mixed(harness)
        harness.coordinator.configure(replace(NO_DELAY, consumer_migration_policy=policy))
        harness.beat("new", -1)
        assert harness.classic_heartbeat(old, generation) == "REBALANCE_IN_PROGRESS"
        again = harness.classic_join(old)
        assert harness.classic_sync(old, again.generation_id) == all_of(t=2)
        assert again.leader == ""
        harness.set_topics(t=3)
        assert harness.classic_heartbeat(old, again.generation_id) == "REBALANCE_IN_PROGRESS"
        again = harness.classic_join(old)
        assert harness.classic_sync(old, again.generation_id) == all_of(t=3)


def test_an_empty_group_is_not_downgraded() -> None:
    harness = harness_of(2)
    old, _ = mixed(harness)
    harness.classic_leave(old)
    harness.beat("new", -1)
    assert harness.phase == "Empty"


def test_a_downgrade_is_reverted_if_its_write_fails() -> None:
    harness = harness_of(2)
    old, generation = mixed(harness)
    harness.hold = True
    leaving = harness.send(heartbeat("new", -1))
    joining = harness.ask_join(old)
    assert isinstance(harness.answers[joining], JoinGroupResponse)
    again = harness.ask_join()
    assert again not in harness.answers
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    harness.hold = False
    assert isinstance(harness.answers[leaving], CoordinatorNotAvailableError)
    assert isinstance(harness.answers[again], CoordinatorNotAvailableError)
    assert harness.coordinator.groups.classic.groups == {}
    assert set(harness.group.current.members) == {old, "new"}
    assert harness.classic_heartbeat(old, generation) == "NONE"


def test_a_classic_member_must_rejoin_and_sync_in_time() -> None:
    harness = harness_of(2, consumer_session_timeout_ms=10 * REBALANCE_MS)
    old, generation = mixed(harness)
    epoch = harness.join("more").member_epoch
    assert harness.classic_heartbeat(old, generation) == "REBALANCE_IN_PROGRESS"
    for _ in range(REBALANCE_MS // 5_000 - 1):
        harness.later(5_000)
        assert harness.classic_heartbeat(old, generation) == "REBALANCE_IN_PROGRESS"
    harness.later(5_000)
    assert harness.classic_heartbeat(old, generation) == "UNKNOWN_MEMBER_ID"
    joined = harness.classic_join(old)
    assert joined.generation_id > epoch, "an id that is not known joins again"
    harness.later(5_000)
    for _ in range(REBALANCE_MS // 5_000 - 1):
        assert harness.classic_heartbeat(old, joined.generation_id) != "UNKNOWN_MEMBER_ID"
        harness.later(5_000)
    assert harness.classic_heartbeat(old, joined.generation_id) == "UNKNOWN_MEMBER_ID"


def test_a_silent_classic_member_has_its_own_session() -> None:
    harness = harness_of(2)
    old, generation = mixed(harness)
    harness.later(SESSION_MS - 1)
    assert harness.classic_heartbeat(old, generation) == "NONE"
    harness.reload()
    harness.later(SESSION_MS)
    assert old not in harness.group.current.members
    assert set(harness.group.current.members) == {"new"}


def test_a_removed_member_must_release_its_partitions_before_it_gets_any() -> None:
    harness = harness_of(2)
    mixed(harness)
    options: dict[str, Any] = {"protocols": ("cooperative-sticky", "range")}
    protocol = "cooperative-sticky"
    epoch = harness.group.current.epoch
    for _ in range(2):
        joined = harness.classic_join("gone", owned=all_of(t=1), **options)
        assert (joined.error_code, joined.generation_id) == (0, epoch)
        assert harness.may_commit("gone", epoch) == "ILLEGAL_GENERATION", "others have that"
        harness.reload()
        assert harness.classic_sync("gone", epoch, protocol=protocol) == NOTHING
        assert harness.classic_heartbeat("gone", epoch) == "REBALANCE_IN_PROGRESS"
    joined = harness.classic_join("gone", **options)
    assert joined.generation_id == epoch + 1
    assert harness.may_commit("gone", epoch + 1) == "NONE"


def test_a_member_that_is_silent_since_the_upgrade_is_taken_out() -> None:
    harness = harness_of(2)
    _, (old,) = harness.settled_classic(all_of(t=2))
    harness.join("new")
    harness.later(SESSION_MS - 1)
    assert set(harness.group.current.members) == {old, "new"}
    harness.later(1)
    assert set(harness.group.current.members) == {"new"}


def test_invalid_classic_requests_are_rejected() -> None:
    harness = harness_of(2)
    old, generation = mixed(harness)
    assert harness.classic_heartbeat(old, generation - 1) == "ILLEGAL_GENERATION"
    assert harness.classic_heartbeat("new", generation) == "UNKNOWN_MEMBER_ID"
    assert harness.classic_heartbeat(old, generation, "i") == "UNKNOWN_MEMBER_ID"
    assert isinstance(harness.classic_sync(old, generation + 1), IllegalGenerationError)
    assert isinstance(harness.classic_sync("new", generation), UnknownMemberIdError)
    wrong = harness.classic_sync(old, generation, protocol="sticky")
    assert isinstance(wrong, InconsistentGroupProtocolError)
    assert isinstance(harness.classic_join(protocols=("sticky",)), InconsistentGroupProtocolError)
    assert isinstance(harness.classic_join("new"), UnknownMemberIdError)
    with pytest.raises(UnknownMemberIdError):
        harness.beat(old, generation)
    assert harness.may_commit(old, generation - 1) == "ILLEGAL_GENERATION"
    assert harness.may_commit("", -1) == "UNKNOWN_MEMBER_ID"
    harness.join("more")
    assert isinstance(harness.classic_sync(old, generation), RebalanceInProgressError)


def test_a_static_member_changes_its_protocol_by_a_restart() -> None:
    harness = harness_of(2)
    generation, (old,) = harness.settled_classic(all_of(t=2), instance="i")
    assert assigned(harness.join("new", instance_id="i")) == all_of(t=2)
    assert set(harness.group.current.members) == {"new"}
    assert harness.classic_heartbeat(old, generation, "i") == "FENCED_INSTANCE_ID"
    joined = harness.classic_join(instance="i")
    assert joined.error_code == 0
    assert harness.coordinator.groups.consumer.groups == {}, "the last new member was replaced"
    with pytest.raises(UnknownMemberIdError):
        harness.beat("new", 1, instance_id="i")
    assert isinstance(harness.classic_join(old, instance="i"), FencedInstanceIdError)


def test_a_static_classic_member_is_restarted_among_new_ones() -> None:
    harness = harness_of(2)
    harness.join("new")
    first = harness.classic_join(instance="i")
    told = harness.beat("new", 1, all_of(t=2))
    harness.beat("new", told.member_epoch, assigned(told))
    generation = harness.classic_join(first.member_id, instance="i").generation_id
    got = harness.classic_sync(first.member_id, generation, instance="i")
    assert len(got) == 1
    epoch = harness.group.current.epoch
    second = harness.classic_join(instance="i")
    assert second.member_id != first.member_id
    assert harness.group.current.epoch == epoch, "nothing changes for the others"
    assert harness.classic_sync(second.member_id, second.generation_id, instance="i") == got
    assert harness.classic_heartbeat(first.member_id, generation, "i") == "FENCED_INSTANCE_ID"
    assert harness.has("new") | got == all_of(t=2)
