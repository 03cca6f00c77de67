"""Puts numbers and names into the sentences of verdicts and reports."""

from collections.abc import Sequence


def counted(count: float, singular: str, plural: str = "") -> str:
    """Return a number with the words that agree with it, such as "1 fault" or "1,200 inputs were"."""
    return f"{count:,.12g} {singular if count == 1 else plural or f'{singular}s'}"


def listed(names: Sequence[str]) -> str:
    """Return names as in "a, b and c"."""
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))
