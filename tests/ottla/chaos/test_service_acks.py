"""The nodes' counts of writes with acks below all decide a service's verdict, and the order of its causes."""

from pathlib import Path

import pytest

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.history import AcksCounted, FaultInjected, History, decode_history, encode_events
from ottla.chaos.report.files import PAGE
from ottla.cli.chaos.output import judge_and_report
from tests.support.bad_services import history, result, sent

ACKS = "acks=0 or acks=1"
LOSS_AT_NODE_FAULT = result(2, 5), sent(19), FaultInjected(22, 19.5, "kill", "leader", (1,), "it stopped responding")


def readings(*counts: int | None) -> list[AcksCounted]:
    return [AcksCounted(time, 1, "invoices", count) for time, count in enumerate(counts)]


@pytest.mark.parametrize(
    ("counts", "writes"),
    [((0, 0), 0), ((7, 7, 0), 0), ((None, 7, 7), 0), ((0, 5, 0), 5), ((7, 7, 3), 3), ((7, None, 9, 11), 4)],
    ids=["none", "before the test", "unknown start", "before a restart", "after a restart", "a failed request"],
)
def test_only_writes_during_the_test_prevent_a_pass(counts: tuple[int | None, ...], writes: int) -> None:
    verdict = judge_history(decode_history(encode_events(history(result(2, 5), *readings(*counts))).splitlines()))
    assert verdict.result == ("inconclusive" if writes else "pass")
    assert verdict.explanation.startswith(f"{ACKS} was used for at least {writes} writes to `invoices`") == bool(writes)
    assert not any("acks" in warning for warning in verdict.warnings)


def test_a_pass_without_the_counts_has_a_warning() -> None:
    verdict = judge_history(History(history(result(2, 5), *readings(None, None))))
    assert verdict.result == "pass"
    assert any("acks were not checked (node 1 does not count" in warning for warning in verdict.warnings)


@pytest.mark.parametrize(
    ("counts", "is_at_node_fault", "places"),
    [((0, 5), False, [0]), ((0, 0), True, []), ((None, None), True, [0]), ((None, None), False, [4])],
)
def test_the_place_of_acks_among_the_causes_of_a_loss(
    counts: tuple[int | None, ...], is_at_node_fault: bool, places: list[int]
) -> None:
    events = history(*LOSS_AT_NODE_FAULT * is_at_node_fault, *readings(*counts), committed=20)
    verdict = judge_history(History(events))
    assert verdict.result == "fail"
    causes = verdict.service.possible_causes["unhandled"]
    assert [place for place, cause in enumerate(causes) if cause.startswith(ACKS)] == places


def test_a_failure_shows_its_ids_and_causes_first(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    events = history(*(sent(number) for number in range(3, 14)), *readings(0, 5), committed=20)
    judge_and_report(History(events), tmp_path, json=False)
    lines = capsys.readouterr().out.splitlines()
    assert lines[1:3] == ["Lost ids: 2, 3, 4, 5, 6, 7, 8, 9, 10, 11 and 2 more", "Likely causes:"]
    assert sum(ACKS in line for line in lines) == 1
    above_timeline, _ = (tmp_path / PAGE).read_text(encoding="utf-8").split("<h2>Timeline</h2>")
    for text in ("Lost ids: 2, 3, ", f"<li>{ACKS}", "skips the redelivery"):
        assert text in above_timeline
