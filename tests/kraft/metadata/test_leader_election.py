"""A table of elections (KIP-966; I5: only ISR and ELR members become leader, unless the logs were compared)."""

import pytest

from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.leader_election import Elected, Election, Outcome, Winner, elect

ONLINE, PREFERRED = Election.ONLINE, Election.PREFERRED
CLEAN, UNCONFIRMED, UNCLEAN = Outcome.CLEAN, Outcome.UNCONFIRMED, Outcome.UNCLEAN

Row = tuple[str, tuple[int, ...], tuple[int, ...], set[int], int, Election, Winner | None, Elected]

TABLE: list[Row] = [
    # what: isr, elr, eligible, old leader, election, winner -> leader, isr, elr, outcome. Replica 2 has restarted.
    ("the leader stays", (1, 2, 3), (), {1, 2, 3}, 2, ONLINE, None, Elected(2, (1, 2, 3), ())),
    ("preferred asked for", (1, 2, 3), (), {1, 2, 3}, 2, PREFERRED, None, Elected(1, (1, 2, 3), ())),
    ("preferred not in sync", (2, 3), (), {1, 2, 3}, 3, PREFERRED, None, Elected(3, (2, 3), ())),
    ("first of the ISR", (2, 3), (), {2, 3}, 1, ONLINE, None, Elected(2, (2, 3), ())),
    ("ISR before ELR", (3,), (1,), {1, 3}, 2, ONLINE, None, Elected(3, (3,), (1,))),
    ("ELR when no ISR", (), (2, 3), {1, 2, 3}, -1, ONLINE, None, Elected(3, (3,), (2,))),
    ("nobody is safe", (), (2, 3), {1}, -1, ONLINE, None, Elected(-1, (), (2, 3))),
    ("only a restarted one", (), (2,), {1, 2}, -1, ONLINE, None, Elected(-1, (), (2,))),
    ("compared", (), (2, 3), {1, 2}, -1, ONLINE, Winner(2, CLEAN), Elected(2, (2,), (3,))),
    ("a longer log", (), (2,), {1, 2}, -1, ONLINE, Winner(1, UNCONFIRMED), Elected(1, (1,), (2,), UNCONFIRMED)),
    ("unclean", (), (2, 3), {1}, -1, ONLINE, Winner(1, UNCLEAN), Elected(1, (1,), (), UNCLEAN)),
    ("ELR before unclean", (), (2, 3), {1, 3}, -1, ONLINE, Winner(1, UNCLEAN), Elected(3, (3,), (2,))),
    ("ISR before unclean", (2,), (), {1, 2}, -1, ONLINE, Winner(1, UNCLEAN), Elected(2, (2,), ())),
]


@pytest.mark.parametrize("row", TABLE, ids=[row[0] for row in TABLE])
def test_the_election_result(row: Row) -> None:
    _, isr, elr, eligible, leader, election, winner, expected = row
    old = PartitionRegistration(replicas=(1, 2, 3), isr=isr, elr=elr, leader=leader)
    elected = elect(
        old, replicas=(1, 2, 3), isr=isr, elr=elr, eligible=eligible, election=election, restarted=(2,), winner=winner
    )
    assert elected == expected


def test_node_0_can_become_leader() -> None:
    old = PartitionRegistration(replicas=(0, 1), isr=(), elr=(0,))
    assert elect(old, replicas=(0, 1), isr=(), elr=(0,), eligible={0}, election=ONLINE).leader == 0
