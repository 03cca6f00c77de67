"""The checkers of transactions, with hand-written histories.

A record is written as its topic, offset and value: "s0a". All records of the topic "c" have the same key.
"""

import pytest

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.history import ClientStarted, History, decode_history, encode_events
from ottla.chaos.report.page import ReportPage
from tests.ottla.chaos.histories import GOOD
from tests.support.bad_transactions import BAD_TRANSACTIONS, DELETED, INPUT, history, wrote

LEGAL = {
    "an uncertain commit is missing": history("", wrote("s0a t0b", "info")),
    "an uncertain commit is complete": history("s0a t0b", wrote("s0a t0b", "info")),
    "a key is compacted": history("s0a c1c", wrote("s0a c0b"), wrote("c1c")),
    "a record is deleted": history("s0a", wrote("s0a t0b"), DELETED),
    "a retry after an abort": history("s0a s1b t1d", INPUT, wrote("t0c", "fail", reads="a"), wrote("t1d", reads="a")),
    "a zombie is fenced": history("", wrote("s0a", "info", ending="zombie")),
    "two ids have two orders": history("s0a s1c t0d t1b", wrote("s0a t1b"), wrote("s1c t0d", client="q")),
    "atomic publishes overlap": history(
        "s0a s1c s2b", ClientStarted(0, "p", ordered=False), wrote("s0a s2b"), wrote("s1c")
    ),
    "one reads a later writer": history("s0a s1b t0c", wrote("s0a", reads="c"), wrote("s1b t0c", client="q")),
}


@pytest.mark.parametrize("case", BAD_TRANSACTIONS)
def test_an_anomaly_is_found_under_its_name(case: str) -> None:
    name, events = BAD_TRANSACTIONS[case]
    verdict = judge_history(decode_history(encode_events(events).splitlines()))
    assert verdict.result == "fail"
    assert {anomaly.name for anomaly in verdict.anomalies} == {name}


@pytest.mark.parametrize("case", LEGAL)
def test_a_legal_history_passes(case: str) -> None:
    verdict = judge_history(History(LEGAL[case]))
    assert verdict.result == "pass", verdict.explanation


def test_transactions_that_were_not_read_at_the_end_prove_nothing() -> None:
    verdict = judge_history(History([*GOOD, INPUT]))
    assert (verdict.result, verdict.checks["torn-transaction"]) == ("inconclusive", None)


def test_the_report_counts_the_results_of_each_ending() -> None:
    fenced = History(LEGAL["a zombie is fenced"])
    assert "<td>zombie</td><td>0</td><td>0</td><td>1</td>" in ReportPage(fenced, judge_history(fenced)).render_html()
