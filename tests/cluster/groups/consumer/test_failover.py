"""KIP-848 groups when the coordinator moves, and when a log write fails."""

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.groups.consumer import changes
from ottla.cluster.groups.consumer.reconciliation import NOTHING, MemberState
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.records.consumer import ConsumerGroupCurrentMemberAssignmentValue
from ottla.cluster.groups.records.group_record import encode_key, encode_value
from ottla.cluster.groups.settings import GroupSettings
from ottla.errors import OttlaError
from tests.cluster.groups.consumer.harness import G, Harness, all_of, assigned, first_heartbeat, heartbeat

SESSION_MS = 45_000
REBALANCE_MS = 60_000


def test_a_new_coordinator_knows_everything() -> None:
    harness = Harness({"t": 4, "u": 2})
    harness.join("m1", "t", instance_id="one", rack_id="r", server_assignor="uniform")
    harness.join("m2", "t", "u", subscribed_topic_regex="u.*")
    harness.beat("m1", 1, all_of(t=4), instance_id="one")
    before = harness.group.current
    harness.reload()
    assert harness.group.current == before
    assert harness.group.committed == before
    assert harness.coordinator.next_deadline_ms(G) == harness.clock.now_ms + SESSION_MS
    harness.beat("m1", 2, harness.has("m1"), instance_id="one")
    harness.beat("m2", 2, harness.has("m2"))
    assert harness.has("m1") | harness.has("m2") == all_of(t=4, u=2)
    assert harness.group.current.epoch == before.epoch, "the topics are the same"


def test_a_new_coordinator_notices_what_has_changed_meanwhile() -> None:
    harness = Harness({"t": 1})
    harness.join("m1")
    harness.set_topics(t=2)
    harness.reload()
    assert assigned(harness.beat("m1", 1, all_of(t=1))) == all_of(t=2)


def test_a_new_coordinator_waits_for_pending_revocations() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    harness.beat("m1", 1, all_of(t=2))
    harness.reload()
    assert assigned(harness.beat("m2", 2, NOTHING)) in (None, NOTHING)
    harness.later(SESSION_MS - 1)
    harness.beat("m1", 2, all_of(t=2))
    harness.beat("m2", 2, NOTHING)
    harness.later(REBALANCE_MS - SESSION_MS + 1)
    assert set(harness.group.current.members) == {"m2"}


def test_no_response_exposes_uncommitted_state() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.hold = True
    joined = harness.send(first_heartbeat("m2"))
    # The repeated join changes nothing, but its response would expose the first one.
    again = harness.send(first_heartbeat("m2"))
    assert not {joined, again} & harness.answers.keys()
    assert set(harness.group.committed.members) == {"m1"}
    harness.commit()
    assert {joined, again} <= harness.answers.keys()
    assert set(harness.group.committed.members) == {"m1", "m2"}


def test_a_failed_append_restores_the_previous_state() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    before = harness.group.current.copy()
    harness.hold = True
    first = harness.send(heartbeat("m1", 1, all_of(t=2), subscribed_topic_names=("t", "u")))
    after_first = harness.group.current.copy()
    second = harness.send(heartbeat("m1", -1))
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    assert isinstance(harness.answers[second], OttlaError)
    assert harness.group.current == after_first
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    assert isinstance(harness.answers[first], OttlaError)
    assert harness.group.current == before
    harness.hold = False
    assert harness.beat("m1", 1, all_of(t=2)).member_epoch == 1


def test_a_new_group_is_discarded_if_its_write_fails() -> None:
    harness = Harness()
    harness.hold = True
    harness.send(first_heartbeat("m1"))
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    assert not harness.coordinator.exists(G)


def test_a_failed_removal_of_a_silent_member_is_retried() -> None:
    harness = Harness()
    harness.join("m1")
    harness.hold = True
    harness.later(SESSION_MS)
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    assert set(harness.group.current.members) == {"m1"}
    deadline = harness.coordinator.next_deadline_ms(G)
    assert deadline is not None
    harness.hold = False
    harness.later(deadline - harness.clock.now_ms)
    assert harness.phase == "Empty"


def test_the_end_of_a_group_leaves_nothing_in_the_log() -> None:
    harness = Harness({"t": 2})
    harness.join("m1", subscribed_topic_regex="t|u")
    harness.join("m2")
    harness.beat("m1", -1)
    harness.beat("m2", -1)
    harness.perform(harness.coordinator.delete_group(G))
    left = {key: value for key, value in harness.log if value is not None}
    for key, value in harness.log:
        left.pop(key, None) if value is None else left.__setitem__(key, value)
    assert left == {}
    harness.reload()
    assert isinstance(harness.coordinator, Coordinator)
    assert not harness.coordinator.exists(G)


def test_a_state_from_a_later_release_does_not_block_the_group() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    harness.beat("m1", 1, all_of(t=2))
    members = harness.group.current.members
    for each, state in ((members["m1"], 77), (members["m2"], 78)):
        record = changes.current(G, each)
        assert isinstance(record.value, ConsumerGroupCurrentMemberAssignmentValue)
        record.value.state = state
        harness.log.append((encode_key(record.key), encode_value(record.value)))
    harness.reload()
    assert harness.group.current.members["m1"].state is MemberState.UNREVOKED_PARTITIONS
    harness.settle("m1", "m2")
    assert harness.phase == "Stable"


def test_settings_that_change_are_in_force_from_the_next_heartbeat_on() -> None:
    harness = Harness()
    harness.join("m1")
    harness.coordinator.configure(
        GroupSettings(consumer_session_timeout_ms=50_000, consumer_heartbeat_interval_ms=7_000)
    )
    assert harness.beat("m1", 1).heartbeat_interval_ms == 7_000
    harness.later(SESSION_MS)
    assert harness.phase == "Stable"
    harness.later(50_000 - SESSION_MS)
    assert harness.phase == "Empty"


def test_a_member_is_not_removed_for_a_revocation_it_was_never_sent() -> None:
    """Neither the join of m2 nor the resulting revocation from m1 was committed."""
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.hold = True
    harness.send(first_heartbeat("m2"))
    harness.send(heartbeat("m1", 1, all_of(t=2)))
    assert harness.group.current.members["m1"].state is MemberState.UNREVOKED_PARTITIONS
    for _ in range(2):
        harness.lose_last(CoordinatorNotAvailableError("no room"))
    harness.hold = False
    for _ in range(3):
        harness.later(REBALANCE_MS // 2)
        assert harness.beat("m1", 1, all_of(t=2)).member_epoch == 1


def test_a_failed_removal_after_a_revocation_timeout_is_retried() -> None:
    harness = Harness({"t": 2})
    harness.join("m1")
    harness.join("m2")
    harness.beat("m1", 1, all_of(t=2))
    harness.later(SESSION_MS - 1)
    harness.beat("m1", 2, all_of(t=2))
    harness.beat("m2", 2, NOTHING)
    harness.hold = True
    harness.later(REBALANCE_MS - SESSION_MS + 1)
    harness.lose_last(CoordinatorNotAvailableError("no room"))
    harness.hold = False
    harness.beat("m1", 2, all_of(t=2))
    harness.later(1_000)
    assert set(harness.group.current.members) == {"m2"}
