"""Suggests the setting that a misspelled key stands for."""

from collections.abc import Iterable
from difflib import SequenceMatcher

_WORD_SIMILARITY = 0.7
"""`rak` and `rack` are above it. `min` and `max`, `mins` and `ms`, `enable` and `disable` are below it."""
_OTHER_UNITS = ("kbyte", "mbyte", "gbyte")


def intended_key(key: str, known: Iterable[str]) -> str | None:
    """Return the known key that differs from `key` only by punctuation, typos within words or a final `.enable`.

    A key with other words is never returned, because it may have another unit or meaning: with `log.retention.ms`
    in place of `log.retention.days`, the same value would delete all records.
    """
    words = key.lower().replace("_", ".").replace("-", ".").split(".")
    scores = {candidate: _similarity(words, candidate.split(".")) for candidate in sorted(known)}
    return max((candidate for candidate, score in scores.items() if score), key=scores.__getitem__, default=None)


def _similarity(words: list[str], candidate: list[str]) -> float:
    """Return the similarity of the least similar pair of words, or 0 if that is no typo."""
    if "".join(candidate) in ("".join(words), "".join([*words, "enable"])):
        return 1
    if len(words) != len(candidate) or words[-1].startswith(_OTHER_UNITS):
        return 0
    lowest = 1.0
    for given, expected in zip(words, candidate, strict=True):
        if given != expected:
            lowest = min(lowest, SequenceMatcher(None, given, expected).ratio())
        if lowest < _WORD_SIMILARITY:
            return 0
    return lowest
