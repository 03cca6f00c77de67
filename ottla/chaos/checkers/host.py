"""Estimates how much time an overloaded host has added to what the clients saw."""

from collections.abc import Iterator

from ottla.chaos.history import History, HostObserved

STALL_MIN_S, STALL_WARNING_S = 0.2, 0.5
"""Within a sample, shorter stalls of the test's own process are normal, or not worth a warning."""
LOAD_MAX = 2.0
SAMPLE_S = 1.0
WAIT_DELAY_SHARE = 0.5


def host_delay_s(history: History, start: float, end: float) -> float:
    """Return how many seconds between two times the host has stalled. Its load average proves no delay."""
    samples = [
        sample for sample in history.of_type(HostObserved) if start <= sample.time <= end + SAMPLE_S + sample.stall
    ]
    return sum(sample.stall for sample in samples if sample.stall >= STALL_MIN_S)


def host_delayed_wait(history: History, end: float, limit_s: float | None = None) -> bool:
    """Return whether the host has stalled for half of a wait without success. Default limit: `recovery_seconds`.

    The test cannot know how much longer the wait would have taken, and its own requests time out on such a host.
    """
    limit_s = limit_s or history.run.scenario.guarantees.recovery_seconds
    return host_delay_s(history, end - limit_s, end) >= WAIT_DELAY_SHARE * limit_s


def host_warnings(history: History) -> Iterator[str]:
    """Return a sentence about the longest stall and one about the highest load, if they are not normal."""
    samples = history.of_type(HostObserved)
    stalled = max(samples, key=lambda sample: sample.stall, default=None)
    if stalled is not None and stalled.stall >= STALL_WARNING_S:
        yield (
            f"The host was so busy that the test itself froze for {stalled.stall:.1f} s, {stalled.time:.0f} s into the "
            f"run. Waits at that time may look longer than they were."
        )
    load = max((sample.load for sample in samples), default=0.0)
    if load > LOAD_MAX:
        yield f"The host's load reached {load:.1f} per core, so waits may be longer than on an idle host."
