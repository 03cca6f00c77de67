"""The checkers of share groups, with hand-written histories. A lock lasts 15 s, and the delivery limit is 5."""

import pytest
from msgspec.structs import replace

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.history import ClientsReady, History, PartitionObserved, decode_history, encode_events
from ottla.chaos.report.page import ReportPage
from tests.ottla.chaos.histories import GOOD
from tests.support.bad_shares import (
    BAD_SHARES,
    KILL,
    LAST_BUT_ONE,
    LOST_FETCH,
    REFUSED_FETCH,
    SECOND_RECORD,
    acknowledged,
    fetched,
    history,
)

TAKEN_OVER = acknowledged(fetched(3, "y"), 4)
LEGAL = {
    "a release": history(*acknowledged(fetched(2), 3, "release"), *acknowledged(fetched(2.5, "y", 2, took=1), 4)),
    "an uncertain acceptance is lost": history(*acknowledged(fetched(2), 2.5, status="info"), *TAKEN_OVER),
    "an uncertain acceptance is stored": history(*acknowledged(fetched(2), 3, status="info")),
    "a late response": history(KILL, fetched(2, took=4), *TAKEN_OVER),
    "a lock expires": history(*acknowledged(fetched(2), 20, status="fail"), *acknowledged(fetched(17, "y", 2), 21)),
    "a member is killed": history(fetched(2), *TAKEN_OVER),
    "a fault ends a lock": history(KILL, *acknowledged(fetched(2), 5, status="fail"), *TAKEN_OVER),
    "a new leader ends a lock": history(
        PartitionObserved(3, 0, 2, 1, (), ()), *acknowledged(fetched(2), 5, status="fail"), *TAKEN_OVER
    ),
    "an acceptance below the start offset": history(KILL, *acknowledged(fetched(2), 5), *TAKEN_OVER),
    "the limit is reached": history(*acknowledged(fetched(2, count=5), 3, "release")),
    "the last delivery is lost": history(fetched(2, count=4), LOST_FETCH),
    "two last deliveries are lost": history(LAST_BUT_ONE, LOST_FETCH, LOST_FETCH, *SECOND_RECORD, log="0a 1c"),
    "a fault holds a fetch up": history(replace(KILL, time=12, kind="pause"), LOST_FETCH, fetched(12, count=4)),
    "a lock expires before the refusal": history(fetched(2, count=4), replace(REFUSED_FETCH, time=22)),
    "the record is older than the group": history(ClientsReady(1.0005)),
}


@pytest.mark.parametrize("case", BAD_SHARES)
def test_an_anomaly_is_found_under_its_name(case: str) -> None:
    name, events = BAD_SHARES[case]
    verdict = judge_history(decode_history(encode_events(events).splitlines()))
    assert verdict.result == "fail"
    assert {anomaly.name for anomaly in verdict.anomalies} == {name}


@pytest.mark.parametrize("case", LEGAL)
def test_a_legal_history_passes(case: str) -> None:
    verdict = judge_history(History(LEGAL[case]))
    assert verdict.result == "pass", verdict.explanation


def test_a_group_that_was_not_checked_at_the_end_proves_nothing() -> None:
    verdict = judge_history(History([*GOOD, *TAKEN_OVER]))
    assert (verdict.result, verdict.checks["skipped-record"]) == ("inconclusive", None)


def test_the_report_counts_acknowledgements_and_measures_the_wait_for_the_first_delivery() -> None:
    expired = History(LEGAL["a lock expires"])
    verdict = judge_history(expired)
    assert "<td>x</td><td>accept</td><td>0</td><td>1</td><td>0</td>" in ReportPage(expired, verdict).render_html()
    assert str(verdict.longest_gap).startswith("1.10 s for share-group")
