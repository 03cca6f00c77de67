"""Committed offsets: permission, visibility and expiry."""

from contextlib import nullcontext

import pytest

from ottla.cluster.clocks.recorded_times import ClockLag
from ottla.cluster.groups.errors import GroupIdNotFoundError, NonEmptyGroupError
from ottla.errors import ErrorCode, OttlaError
from tests.cluster.groups.lab import GROUP, Lab, subscription

DAY_MS = 24 * 60 * 60 * 1000


def refused(lab: Lab, pending_reply: int) -> ErrorCode:
    error = lab.answers[pending_reply]
    assert isinstance(error, OttlaError), error
    return error.code


def test_an_offset_is_visible_only_after_it_is_persisted() -> None:
    """KAFKA-5600: an offset that was visible is never rolled back."""
    lab = Lab()
    lab.commit(1)
    lab.keeps = False
    pending_reply = lab.commit(2)
    assert (lab.committed(), pending_reply in lab.answers) == (1, False)
    lab.keep_all()
    assert (lab.committed(), lab.answers[pending_reply]) == (2, 2)


def test_an_offset_that_fails_to_persist_is_not_acknowledged() -> None:
    """KAFKA-20634."""
    lab = Lab()
    lab.keeps = False
    pending_reply = lab.commit(2)
    lab.lose_all()
    assert refused(lab, pending_reply) == ErrorCode.NOT_COORDINATOR
    assert lab.committed() is None


@pytest.mark.parametrize(
    ("member", "generation", "code"),
    [
        ("stranger", 1, ErrorCode.UNKNOWN_MEMBER_ID),
        ("", -1, ErrorCode.UNKNOWN_MEMBER_ID),
        ("me", 0, ErrorCode.ILLEGAL_GENERATION),
        ("me", 2, ErrorCode.ILLEGAL_GENERATION),
        ("me", -1, ErrorCode.ILLEGAL_GENERATION),
    ],
)
def test_only_members_of_the_generation_commit(member: str, generation: int, code: ErrorCode) -> None:
    lab = Lab()
    _, (me,) = lab.settled("a")
    assert refused(lab, lab.commit(5, me if member == "me" else member, generation)) == code
    assert lab.committed() is None


def test_a_non_member_can_commit_only_to_an_empty_group() -> None:
    """A commit with a generation implies that the group existed. The error code is the same as Kafka's."""
    lab = Lab()
    assert refused(lab, lab.commit(3, "somebody", 4)) == ErrorCode.GROUP_ID_NOT_FOUND
    assert lab.answers[lab.commit(3)] == 3
    assert refused(lab, lab.commit(3, "somebody", 4)) == ErrorCode.UNKNOWN_MEMBER_ID
    assert lab.answers[lab.commit(3, "somebody", -1)] == 3


def test_commits_are_accepted_during_join_but_not_during_sync() -> None:
    lab = Lab()
    generation, (first, second) = lab.settled("a", "b")
    lab.join(second, protocols=(("range", b"changed"),))
    assert lab.answers[lab.commit(4, first, generation)] == 4
    lab.join(first)
    assert refused(lab, lab.commit(5, first, generation)) == ErrorCode.ILLEGAL_GENERATION
    assert refused(lab, lab.commit(5, first, generation + 1)) == ErrorCode.REBALANCE_IN_PROGRESS


def test_only_an_empty_group_can_be_deleted_with_its_offsets() -> None:
    lab = Lab()
    generation, (only,) = lab.settled("a")
    lab.commit(9, only, generation)
    assert refused(lab, lab.delete()) == ErrorCode.NON_EMPTY_GROUP
    lab.leave(only)
    lab.keeps = False
    pending_reply = lab.delete()
    assert pending_reply not in lab.answers
    assert lab.committed() == 9
    lab.keep_all()
    assert lab.answers[pending_reply] == "deleted"
    assert not lab.coordinator.exists(GROUP)
    assert not lab.reload().coordinator.exists(GROUP)
    lab.keeps = True
    assert refused(lab, lab.delete()) == ErrorCode.GROUP_ID_NOT_FOUND


@pytest.mark.parametrize(("kind", "refused"), [("consumer", False), ("connect", True)])
def test_offset_delete_requires_known_subscriptions(kind: str, refused: bool) -> None:
    """Kafka's OffsetDelete: the metadata of Connect workers names no topics."""
    lab = Lab()
    with pytest.raises(GroupIdNotFoundError):
        lab.coordinator.check_delete_offsets(GROUP)
    _, (only,) = lab.settled("a")
    lab.group.protocol_type = kind
    with pytest.raises(NonEmptyGroupError) if refused else nullcontext():
        lab.coordinator.check_delete_offsets(GROUP)
    lab.leave(only)
    lab.coordinator.check_delete_offsets(GROUP)


def only_reader_of(lab: Lab, topic: str) -> tuple[int, str]:
    """Form a stable group of one member, and return the generation and the member's id.

    The subscriptions of `Lab.settled` cannot be decoded, so no offset of its members ever expires.
    """
    joined = lab.answers[lab.join(protocols=(("range", subscription(topic)),))]
    lab.sync(joined.member_id, joined.generation_id, {joined.member_id: b""})
    assert lab.group.subscribed == frozenset({topic})
    return joined.generation_id, joined.member_id


def test_offsets_outlive_their_group_by_the_retention_time() -> None:
    lab = Lab(offsets_retention_ms=DAY_MS)
    generation, only = only_reader_of(lab, "t")
    lab.commit(9, only, generation)
    lab.wall_ms += 5 * DAY_MS
    expire(lab)
    assert lab.committed() == 9, "a group that reads keeps its positions"
    lab.leave(only)
    lab.wall_ms += DAY_MS - 1
    expire(lab)
    assert lab.committed() == 9
    lab.wall_ms += 1
    expire(lab)
    assert not lab.coordinator.exists(GROUP)


def test_a_group_without_members_or_offsets_expires_early() -> None:
    """Each tool that reads without committing leaves such a group behind."""
    lab = Lab(offsets_retention_ms=DAY_MS)
    told = lab.answers[lab.join(told_first=True)]
    expire(lab)
    assert lab.coordinator.exists(GROUP), "somebody is about to join"
    joined = lab.answers[lab.join(told.member_id)]
    expire(lab)
    assert lab.coordinator.exists(GROUP)
    lab.leave(joined.member_id)
    expire(lab)
    assert not lab.coordinator.exists(GROUP)
    assert not lab.reload().coordinator.exists(GROUP)


def test_while_a_group_rebalances_nothing_expires() -> None:
    """KAFKA-13636."""
    lab = Lab(offsets_retention_ms=DAY_MS)
    generation, only = only_reader_of(lab, "other")
    lab.commit(9, only, generation)
    lab.join(client="b", protocols=(("range", subscription("t")),))
    lab.wall_ms += 5 * DAY_MS
    expire(lab)
    assert lab.committed() == 9


def expire(lab: Lab) -> None:
    for step in lab.coordinator.expire_offsets(lab.clock):
        lab.perform(step)


def test_an_offset_does_not_expire_while_it_is_recommitted() -> None:
    """Otherwise its tombstone would follow the new offset in the log."""
    lab = Lab(offsets_retention_ms=60_000)
    lab.commit(1)
    lab.sleep(60_000)
    lab.keeps = False
    pending_reply = lab.commit(2)
    assert lab.coordinator.expire_offsets(lab.clock) == []
    lab.keep_all()
    assert lab.answers[pending_reply] == 2
    assert lab.coordinator.expire_offsets(lab.clock) == []
    lab.sleep(60_000)
    assert len(lab.coordinator.expire_offsets(lab.clock)) == 1


def test_an_explicit_offset_expiry_survives_a_coordinator_change() -> None:
    """retention_time_ms of OffsetCommit 2 to 4."""
    lab = Lab(offsets_retention_ms=DAY_MS)
    lab.commit(9, expires_wall_ms=lab.wall_ms + 3 * DAY_MS)
    after = lab.reload()
    assert after.coordinator.offsets.of(GROUP) == lab.coordinator.offsets.of(GROUP)
    after.wall_ms += 2 * DAY_MS
    expire(after)
    assert after.committed() == 9
    after.wall_ms += DAY_MS
    expire(after)
    assert after.committed() is None


def test_a_clock_correction_does_not_overwrite_a_concurrent_commit() -> None:
    lab = Lab()
    lab.commit(1)
    behind = ClockLag(0, lab.wall_ms, DAY_MS)
    for step in lab.coordinator.offsets.correct_times(behind):
        lab.perform(step)
    (position,) = lab.coordinator.offsets.of(GROUP).values()
    assert (position.offset, position.committed_wall_ms) == (1, lab.wall_ms + DAY_MS)
    lab.wall_ms += 2 * DAY_MS
    lab.keeps = False
    lab.commit(2)
    assert lab.coordinator.offsets.correct_times(ClockLag(0, lab.wall_ms, DAY_MS)) == []
