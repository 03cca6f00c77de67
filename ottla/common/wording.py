"""Puts numbers and names into messages, with the right plurals."""

from collections.abc import Iterable

UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def counted(count: float, singular: str, plural: str = "") -> str:
    """Return a number with the words that agree with it, such as "1 fault" or "1,200 inputs were"."""
    return f"{count:,.12g} {singular if count == 1 else plural or f'{singular}s'}"


def listed(names: Iterable[object]) -> str:
    """Return names as in "a, b and c"."""
    words = [str(name) for name in names]
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def named_nodes(node_ids: Iterable[int], singular: str = "", plural: str = "") -> str:
    """Return "node 1" or "nodes 1 and 2", optionally followed by the verb that agrees with it."""
    ids = sorted(node_ids)
    noun, verb = ("node", singular) if len(ids) == 1 else ("nodes", plural)
    return f"{noun} {listed(ids)} {verb}".rstrip()


def human_size(size: int) -> str:
    """Format a size: 1536 is "1.5 KiB"."""
    value, unit = float(size), 0
    while value >= 1024 and unit < len(UNITS) - 1:
        value, unit = value / 1024, unit + 1
    return f"{value:.1f} {UNITS[unit]}" if unit else f"{size} {UNITS[0]}"


def human_duration(milliseconds: int) -> str:
    """Format a time in the largest unit that it equals or has twice, rounded down: 7,200,000 is "2 h"."""
    for size, unit in ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")):
        if milliseconds >= 2 * size or milliseconds == size:
            return f"{milliseconds // size} {unit}"
    return f"{milliseconds} ms"
