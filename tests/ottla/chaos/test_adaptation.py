"""The checker for lasting faults, on histories that are written by hand."""

import pytest

from ottla.chaos.checkers.adaptation import check_adaptation, doubts_about_adaptation
from ottla.chaos.history import WITHHELD, ClientStarted, FaultInjected, History, HistoryEvent, TransactionOp
from tests.ottla.chaos.histories import poll, send

FAULT = FaultInjected(25, 5, "slow-disk", "leader:0", (1,), "fsyncs", lasting=True)
BEFORE = send(4, "0a", took=0.1)
MEMBER = ClientStarted(0, "c", reads=True, group="g")


@pytest.mark.parametrize(
    ("events", "anomalies"),
    [
        ([send(14, "1b", took=6), send(16, "2c", took=0.7)], 0),
        ([send(16, "1b", took=0.9)], 1),
        ([send(16, "1b", "info")], 1),
        ([ClientStarted(0, "c", reads=True), send(16, "1b"), poll(17, "0a 1b")], 0),
        ([ClientStarted(0, "c", reads=True), send(16, "1b"), poll(19, "0a 1b")], 1),
        # The consumer has not recovered from an earlier fault.
        ([ClientStarted(0, "c", reads=True), send(1, "2c"), send(16, "1b"), poll(19, "0a 1b 2c")], 0),
        ([MEMBER, send(1, "2c"), send(16, "1b"), poll(50, "0a 1b 2c")], 0),
        # It has recovered, and stalls again.
        ([MEMBER, send(1, "2c"), poll(5.1, "0a 2c"), send(16, "1b"), poll(50, "1b")], 1),
        ([MEMBER, send(16, "1b"), poll(50, "0a 1b")], 1),
    ],
)
def test_the_service_must_be_normal_from_the_tenth_second(events: list[HistoryEvent], anomalies: int) -> None:
    history = History([FAULT, BEFORE, *events])
    assert len(list(check_adaptation(history))) == anomalies
    assert not list(doubts_about_adaptation(history))


def test_a_fault_without_sends_proves_nothing() -> None:
    assert "No record was sent during" in next(doubts_about_adaptation(History([FAULT, BEFORE])))


@pytest.mark.parametrize(("error", "anomalies"), [("timed out", 1), (f"ProduceRequest {WITHHELD}", 0)])
def test_a_transaction_that_its_client_has_spoiled_does_not_count_as_slow(error: str, anomalies: int) -> None:
    failed = TransactionOp(18, 16, "processor", "commit", "fail", (), (), error)
    committed = TransactionOp(20, 18, "processor", "commit", "ok", (), ())
    assert len(list(check_adaptation(History([failed, committed, FAULT])))) == anomalies
