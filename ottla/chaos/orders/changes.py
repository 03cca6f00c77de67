"""The changes that clients have sent, and whether each that has committed has exactly its job and its timer. Pure."""

from collections import Counter
from collections.abc import Iterator, Mapping

from ottla.chaos.history import OpStatus


def effects_of(change: int) -> list[str]:
    """Return the values of a change's job and timer. Every other one has no timer, and so is answered sooner."""
    return [f"job {change}", f"timer {change}"][: 1 + change % 2]


def has_committed(change: int, effects: Counter[str]) -> bool:
    """Return whether a change whose answer is unknown has committed, given the values in the topic of jobs."""
    return any(effects[effect] for effect in effects_of(change))


def missing_effects(answers: Mapping[int, OpStatus], effects: Counter[str]) -> Iterator[str]:
    """Yield the jobs and timers that are promised, but have not appeared."""
    for change, status in answers.items():
        if status == "ok" or (status == "info" and has_committed(change, effects)):
            yield from (effect for effect in effects_of(change) if not effects[effect])


def problems(answers: Mapping[int, OpStatus], effects: Counter[str]) -> Iterator[str]:
    """Compare the answers with the values in the topic of jobs at the end."""
    for effect in missing_effects(answers, effects):
        yield f"{effect} has not appeared, although its change has committed"
    for change, status in answers.items():
        for effect in effects_of(change):
            if status == "fail" and effects[effect]:
                yield f"{effect} has appeared, although its change was ABORTED"
            elif effects[effect] > 1:
                yield f"{effect} has appeared {effects[effect]} times"
