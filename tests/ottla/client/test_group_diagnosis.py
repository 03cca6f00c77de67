"""Why a group makes no progress: each reason and its message."""

import pytest

from ottla.client.group_description import GroupDescription, MemberDescription, PartitionDescription
from ottla.client.group_diagnosis import diagnose
from ottla.client.records import TopicPartition
from ottla.retries.core.retry_summary import RetrySummary

NOW_MS = 1_800_000_000_000
MEMBER = MemberDescription("c-1", "", "c", "/10.0.0.7", (TopicPartition("orders", 0),))
IDLE = MemberDescription("c-2", "", "c", "/10.0.0.8", ())


def _partition(
    committed: int,
    end: int,
    *,
    start: int = 0,
    leader: int = 1,
    exists: bool = True,
    member: MemberDescription | None = MEMBER,
    age_s: int = 1,
    number: int = 0,
) -> PartitionDescription:
    return PartitionDescription(
        TopicPartition("orders", number),
        committed,
        NOW_MS - age_s * 1000 if committed >= 0 else -1,
        start,
        end,
        leader,
        exists,
        member,
        is_stuck=age_s >= 500 and member is not None,
    )


def _group(
    *partitions: PartitionDescription,
    state: str = "Stable",
    members: tuple[MemberDescription, ...] = (MEMBER,),
    since_s: int = 90,
    now_ms: int = NOW_MS,
) -> GroupDescription:
    return GroupDescription(
        "billing", state, "classic", "range", 1, members, partitions, NOW_MS - since_s * 1000, now_ms
    )


EMPTY = {"state": "Empty", "members": ()}
TABLE = {
    "records wait for a retry": (
        _group(_partition(12, 12)._replace(retries=RetrySummary(6, NOW_MS + 40_000))),
        [
            "6 records are waiting for a retry, the next in 40 s: `ottla retries list billing` says why.",
            "The group has no lag.",
        ],
    ),
    "an outage": (
        _group(_partition(12, 12)._replace(retries=RetrySummary(1, 0, is_outage=True))),
        [
            "1 record is waiting for a retry: `ottla retries list billing` says why.",
            (
                "Its handlers are failing for many keys. This is treated as an outage: they pause, and attempts do not "
                "count."
            ),
            "The group has no lag.",
        ],
    ),
    "nobody, records wait": (
        _group(_partition(5, 12, member=None), state="Empty", members=()),
        [("The group has no members (for 90 s), and its lag is 7 records. Start a consumer with group id billing.")],
    ),
    "nobody, nothing waits": (
        _group(_partition(12, 12, member=None), state="Empty", members=(), since_s=7200),
        ["The group has no members (for 2 h), and no lag."],
    ),
    "nobody ever": (
        _group(state="Dead", members=(), since_s=0),
        ["The group has no members (for 0 s) and no committed offsets."],
    ),
    "rebalancing": (
        _group(state="PreparingRebalance", members=(MEMBER, IDLE)),
        [
            (
                "The group is rebalancing (for 90 s): it is waiting for all 2 members to rejoin. A member "
                "that does not poll blocks the others until its max.poll.interval.ms expires, and a dead member "
                "blocks them until its session.timeout.ms expires."
            )
        ],
    ),
    "of KIP-848: the target is not made yet": (
        _group(state="Assigning")._replace(epoch=5, assignment_epoch=4),
        ["The group epoch is 5, the assignment epoch 4: the next heartbeat of a member updates the assignment."],
    ),
    "of KIP-848: somebody has to let go": (
        _group(
            state="Reconciling",
            members=(MEMBER._replace(epoch=4, target=()), IDLE._replace(epoch=5, target=MEMBER.partitions)),
        )._replace(epoch=5, assignment_epoch=5),
        ["Member c-1 at 10.0.0.7 must revoke orders-0 before others get them."],
    ),
    "of KIP-848: somebody has not heard of it": (
        _group(state="Reconciling", members=(MEMBER._replace(epoch=4, target=MEMBER.partitions),))._replace(
            epoch=5, assignment_epoch=5
        ),
        ["c-1 has not received epoch 5 yet."],
    ),
    "the leader of the group does not assign": (
        _group(state="CompletingRebalance"),
        [("The group is rebalancing (for 90 s): its only member has joined and must send the assignment.")],
    ),
    "a topic is gone": (
        _group(_partition(5, -1, start=-1, leader=-1, exists=False, member=None)),
        [("orders is deleted, but offsets remain: `ottla groups delete-offsets billing --topic orders` deletes them.")],
    ),
    "no leader": (
        _group(_partition(5, -1, start=-1, leader=-1)),
        ["orders-0 has no leader and cannot be read: see `ottla topics describe --unavailable`."],
    ),
    "committed beyond the end": (
        _group(_partition(50, 12)),
        [
            (
                "orders-0: the committed offset 50 is beyond the end 12. The topic was recreated or "
                "records were lost. Consumers continue by their auto.offset.reset or, if all were "
                "stopped, after `ottla groups reset-offsets billing --topic orders --to-earliest "
                "--execute`."
            ),
            "The group has no lag.",
        ],
    ),
    "went by retention": (
        _group(_partition(5, 40, start=30)),
        [
            (
                "orders-0: the committed offset 5 is before the start 30: retention or a trim has deleted 25 "
                "records before they were read. Consumers use their auto.offset.reset."
            )
        ],
    ),
    "nobody subscribes any more": (
        _group(_partition(5, 40, member=None)),
        [
            (
                "No member reads orders-0, where the lag is 35 records: the group has committed offsets there, but "
                "is no "
                "longer subscribed."
            )
        ],
    ),
    "nothing is committed": (
        _group(_partition(-1, 40)),
        [
            (
                "orders-0 has a member and records, but no committed offset: the members do not commit "
                "(check enable.auto.commit), are paused, or are still processing their first record."
            )
        ],
    ),
    "a member is stuck": (
        _group(_partition(5, 40, age_s=600)),
        [
            (
                "orders-0: the last commit is 10 min old although records are waiting: member c-1 at 10.0.0.7 is "
                "stuck at "
                "offset 5, paused, or slow."
            )
        ],
    ),
    "a member is stuck in two partitions": (
        _group(_partition(5, 40, age_s=500), _partition(9, 40, age_s=600, number=1)),
        [
            (
                "orders-0, orders-1: the last commit is 10 min old although records are waiting: member c-1 at "
                "10.0.0.7 is "
                "stuck at offset 9 of orders-1, paused, or slow."
            )
        ],
    ),
    "more members than partitions": (
        _group(_partition(40, 40), members=(MEMBER, IDLE)),
        ["c-2 has no partition: 2 members share 1. Add partitions or remove members.", "The group has no lag."],
    ),
    "at the end": (_group(_partition(40, 40)), ["The group has no lag."]),
    "it reads": (
        _group(_partition(39, 40), _partition(40, 40, number=1)),
        ["The group is consuming: 1 record is waiting in 1 partition."],
    ),
    "members without anything to read": (
        _group(),
        ["1 member, but no partition: the subscribed topics do not exist or have no partitions."],
    ),
}


@pytest.mark.parametrize("name", TABLE)
def test_a_reason_is_said_in_a_sentence(name: str) -> None:
    facts, expected = TABLE[name]
    # A deleted or leaderless topic does not affect the diagnosis of the rest.
    assert diagnose(facts)[: len(expected)] == expected
    assert len(diagnose(facts)) == len(expected) or name == "went by retention"


def _later(*partitions: PartitionDescription) -> GroupDescription:
    return _group(*partitions, now_ms=NOW_MS + 2_000)


def test_a_lag_that_grows_is_told_with_its_rates() -> None:
    before, after = _group(_partition(100, 200)), _later(_partition(150, 400))
    assert diagnose(after, before) == [
        (
            "The lag of 250 records is growing: 100 records per second arrive, 25 are committed. You can "
            "add members up to the number of partitions (1)."
        )
    ]


def test_a_lag_that_shrinks_is_told_with_the_time_that_is_left() -> None:
    before, after = _group(_partition(100, 500)), _later(_partition(200, 500))
    assert diagnose(after, before) == [
        "The group is catching up: the lag is 300 records, 50 per second are committed, 0 arrive; about 6 s left."
    ]


def test_a_sample_between_two_auto_commits_gives_no_verdict() -> None:
    before, after = _group(_partition(100, 200)), _later(_partition(100, 400), _partition(7, 7))
    assert diagnose(after, before) == [
        (
            "300 records are waiting in 1 partition, 100 per second arrive, and nothing was committed within"
            " 2 s, but members commit only every 5 s by default. If --sample-s 10 shows no commit "
            "either, the members are processing their records, paused, or do not commit."
        )
    ]


def test_a_longer_sample_without_a_commit_reports_missing_commits() -> None:
    before = _group(_partition(100, 200))
    after = _group(_partition(100, 200), now_ms=NOW_MS + 10_000)
    assert diagnose(after, before) == [
        (
            "100 records are waiting in 1 partition, 0 per second arrive, and nothing was committed within "
            "10 s: the members are processing their records, paused, or do not commit."
        )
    ]


def test_only_what_the_cluster_calls_stuck_is_called_stuck_even_if_it_repeats_its_commit() -> None:
    group = _group(_partition(5, 40)._replace(is_stuck=True), _partition(9, 40, number=1, age_s=100))
    (found,) = diagnose(group)
    assert found.startswith("orders-0: the commits do not advance although records are waiting")


def test_many_partitions_are_named_by_the_first_ones() -> None:
    facts = _group(*(_partition(5, -1, leader=-1, start=-1, number=each) for each in range(5)))
    assert diagnose(facts)[0].startswith("orders-0, orders-1, orders-2 and 2 more have no leader")
