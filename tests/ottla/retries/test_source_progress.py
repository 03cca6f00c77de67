"""The committed offset passes markers and aborted records, and never an unfinished record."""

import random

import pytest

from ottla.retries.core.source_progress import SPANS_MAX, SourceProgress
from tests.support.seeds import seeds


def test_a_marker_after_every_record_does_not_fill_the_metadata() -> None:
    progress = SourceProgress(0, "")
    for offset in range(0, 4 * SPANS_MAX, 2):
        progress.fetch(offset)
    assert not progress.is_full


@pytest.mark.parametrize("seed", seeds(30))
def test_each_record_is_handled_once_across_gaps_restarts_and_compaction(seed: int) -> None:
    rng, end = random.Random(seed), 120
    records = {offset for offset in range(end - 1) if rng.random() < 0.5}
    unfinished, progress, position = set(records), SourceProgress(0, ""), 0
    running: list[int] = []
    while position < end or running:
        choice = rng.random()
        if choice < 0.02:
            position, metadata = progress.position()
            progress, running = SourceProgress(position, metadata), []
            records -= set(rng.sample(range(end), 10))
            unfinished &= records
        elif choice < 0.25 and running:
            offset = running.pop(rng.randrange(len(running)))
            unfinished.remove(offset)
            progress.release(offset)
        elif position < end:
            if position in records and (progress.fetch_consecutive([position]) or progress.fetch(position)):
                running.append(position)
            position += 1
            if position == end or rng.random() < 0.5:
                progress.skip_to(position)
        assert progress.first_unfinished <= min(unfinished, default=end)
    assert progress.first_unfinished == end
