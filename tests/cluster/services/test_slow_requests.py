"""The log of slow requests divides the time into stages and limits its lines."""

from types import SimpleNamespace
from typing import Any

import pytest

from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services import slow_requests
from ottla.cluster.services.produce import Produced
from ottla.cluster.services.slow_requests import SlowRequestLog, stage_durations
from ottla.storage.group_commit import SyncRound

MS = 1_000_000


@pytest.mark.parametrize(
    ("synced_ms", "fsync_ms", "replication_ms"),
    [(10, 7, 90), (0, 97, 0), (300, 97, 0), (None, 0, 97)],
    ids=["slow followers", "a sync that still runs", "a sync after the answer", "no sync"],
)
def test_the_wait_is_divided_at_the_end_of_the_sync(synced_ms: int | None, fsync_ms: int, replication_ms: int) -> None:
    produced = Produced("orders", 0, began_ns=1 * MS, appended_ns=3 * MS)
    if synced_ms is not None:
        produced.sync = SyncRound()
        produced.sync.ended_ns = synced_ms * MS
    stages = stage_durations([produced, Produced("refused", 0)], 0, 100 * MS, 104 * MS)
    assert list(stages.values()) == [1, 2, fsync_ms, replication_ms, 4]


def test_only_slow_requests_are_logged_and_at_most_one_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    lines: list[dict[str, Any]] = []
    monkeypatch.setattr(slow_requests, "log", SimpleNamespace(info=lambda _, **facts: lines.append(facts)))
    log = SlowRequestLog()

    def answer(at_ms: int, took_ms: int) -> None:
        monkeypatch.setattr(slow_requests, "perf_counter_ns", lambda: at_ms * MS)
        log.note_answered("Produce", THIS_BROKER, [Produced("orders", 0)], (at_ms - took_ms) * MS, at_ms * MS)

    answer(5000, 4000)
    log.set_threshold(500)
    for at_ms, took_ms in (6000, 499), (6100, 500), (6200, 600), (7000, 700), (7100, 800):
        answer(at_ms, took_ms)
    assert [(each["total_ms"], each.get("since_the_last_line")) for each in lines] == [(500, None), (800, 2)]
