"""Puts numbers and names into messages, with the right plurals."""

from collections.abc import Iterable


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
