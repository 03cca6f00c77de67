"""Majorities of indexes, times and votes."""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum


def majority_size(count: int) -> int:
    """Return how many of `count` voters are a majority."""
    return count // 2 + 1


def majority_value(values: Iterable[int]) -> int:
    """Return the highest value that a majority has reached: the index to commit, or when a majority was last
    heard from.
    """
    ordered = sorted(values, reverse=True)
    return ordered[majority_size(len(ordered)) - 1]


class Tally(Enum):
    """The state of an election."""

    WON = "won"
    LOST = "lost"
    OPEN = "open"


def tally(voters: Collection[int], votes: Mapping[int, bool]) -> Tally:
    """Count the votes of the voters; other votes are ignored."""
    needed = majority_size(len(voters))
    granted = sum(1 for voter in voters if votes.get(voter, False))
    refused = sum(1 for voter in voters if not votes.get(voter, True))
    if granted >= needed:
        return Tally.WON
    return Tally.LOST if refused > len(voters) - needed else Tally.OPEN
