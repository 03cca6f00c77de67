"""Each checker finds its anomaly in a hand-written history, and accepts the legal histories that resemble it."""

from typing import Any

import pytest
from msgspec.structs import replace

from ottla.chaos.checkers.anomaly import CHECKS
from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.history import (
    AppFinished,
    AppRecordSent,
    AssignOp,
    ClientsReady,
    ClientStarted,
    CommitOp,
    ControllerObserved,
    FaultInjected,
    HandlerOp,
    History,
    HistoryEvent,
    HostObserved,
    OpStatus,
    PartitionObserved,
    RegisterOp,
    RunAborted,
    RunStarted,
    SendOp,
    TransactionOp,
    ViolationObserved,
    decode_history,
    encode_events,
)
from ottla.chaos.scenario import ChaosScenario, FaultRule, Guarantees
from tests.ottla.chaos.histories import GOOD, SENDS, final, poll, send
from tests.support.bad_services import BAD_SERVICES
from tests.support.bad_shares import BAD_SHARES
from tests.support.bad_transactions import BAD_TRANSACTIONS


def commit(time: float, client: str, offset: int, status: OpStatus = "ok") -> CommitOp:
    return CommitOp(time + 0.1, time, client, {0: offset}, status)


def kill(start: float, end: float, evidence: str = "no response") -> FaultInjected:
    return FaultInjected(end, start, "kill", "any", (1,), evidence)


def restart(start: float, end: float, *nodes: int) -> FaultInjected:
    return FaultInjected(end, start, "restart", "any", nodes, "no response")


def slow_ack(**limits: Any) -> list[HistoryEvent]:
    """The second record waits from 2 s to 12 s."""
    run = RunStarted(0, ChaosScenario(guarantees=Guarantees(**limits)), "", ())
    return [run, send(1, "0a"), send(2, "1b", took=10), *final("0a 1b")]


MEMBERS = [ClientStarted(0, each, reads=True, group="g") for each in "xy"]
HANDOVER = [*GOOD, *MEMBERS, AssignOp(0, "x", (0,)), poll(4, "0a 1b", "x"), AssignOp(10, "y", (0,))]
LEASED = [*GOOD, ClientStarted(0, "x", reads=True, group="g", ordered=False, lease_s=5), poll(4, "0a 1b 2c", "x")]
LIBRDKAFKA = ClientStarted(0, "p", bumps_epoch=True)
TIMED_OUT = send(0.5, "0z", "info", took=3)
SLOW_SENDS = [*SENDS[:2], send(3, "2c", took=2)]
TWELVE_FAULTS = RunStarted(0, ChaosScenario(), "", (), planned_faults=12)
LASTING_CUT = FaultInjected(20, 4, "cut", "any", (1,), "held", lasting=True)
LATE_PAUSE = FaultRule(("pause",), at=99)
WRITES = [RegisterOp(2, 1, "x", "r", "write", 1, "ok"), RegisterOp(5, 3, "x", "r", "write", 2, "ok")]
APP = [*GOOD, AppRecordSent(1, 0, "k"), AppRecordSent(1, 1, "k"), HandlerOp(3, 2, 0, "fail"), HandlerOp(7, 6, 1, "ok")]

BAD: list[tuple[str, list[HistoryEvent]]] = [
    ("lost-write", [*SENDS, *final("0a 1b")]),
    ("lost-write", [*GOOD, send(4, "3d", "info"), poll(5, "3d")]),
    ("lost-write", [*SENDS, poll(4, "1b 2c")]),
    ("duplicate", [*SENDS, *final("0a 1b 2c 3c")]),
    ("duplicate", [TIMED_OUT, *SLOW_SENDS, *final("0a 1b 2c 3c")]),
    ("duplicate", [LIBRDKAFKA, *SLOW_SENDS, *final("0a 1b 2c 3c")]),
    ("duplicate", [LIBRDKAFKA, TIMED_OUT, *SLOW_SENDS, *final("0a 1b 2c 3b")]),
    ("duplicate", [LIBRDKAFKA, TIMED_OUT, *SENDS, send(4, "3d"), *final("0a 1b 2c 3d 4d")]),
    ("inconsistent-offsets", [*SENDS, send(4, "3d", "info"), poll(5, "0a 1b 2c"), poll(5, "2d", "other")]),
    ("G1a", [*SENDS, send(4, "3d", "fail"), *final("0a 1b 2c 3d")]),
    ("unexpected-read", [*SENDS, *final("0a 1b 2c 3?")]),
    ("nonmonotonic-send", [send(1, "1a"), send(2, "0b"), *final("0b 1a")]),
    ("poll-skip", [*GOOD, poll(4, "0a"), poll(5, "2c")]),
    ("int-poll-skip", [*GOOD, poll(4, "0a 2c")]),
    ("nonmonotonic-poll", [*GOOD, poll(4, "0a 1b"), poll(5, "1b")]),
    ("int-nonmonotonic-poll", [*GOOD, poll(4, "1b 0a")]),
    ("unseen", HANDOVER),
    ("lost-commit", [*HANDOVER, commit(5, "x", 2), poll(11, "1b 2c", "y")]),
    ("overlapping-owners", [*HANDOVER, poll(11, "2c", "y"), commit(12, "y", 3), commit(13, "x", 2)]),
    ("repeated-job", [*LEASED, restart(4.5, 6, 1), poll(5, "0a", "x")]),
    ("repeated-job", [*LEASED, poll(5, "0a", "x"), kill(6, 7)]),
    ("nonlinearizable", [*GOOD, *WRITES, RegisterOp(7, 6, "y", "r", "read", 1, "ok")]),
    ("unhandled", [*APP, AppFinished(40, ())]),
    ("effect-order", [*APP, HandlerOp(9, 8, 0, "ok"), AppFinished(40, ())]),
    ("effect-order", [*APP, HandlerOp(6.5, 4, 0, "ok"), AppFinished(40, ())]),
    ("app-check", [*GOOD, ViolationObserved(1, "app-check", "")]),
    ("wrong-read", [*GOOD, ViolationObserved(1, "wrong-read", "")]),
    ("wrong-timer", [*GOOD, ViolationObserved(1, "wrong-timer", "")]),
    ("wrong-job", [*GOOD, ViolationObserved(1, "wrong-job", "")]),
    ("stalled-queue", [*GOOD, ViolationObserved(1, "stalled-queue", "")]),
    ("torn-change", [*GOOD, ViolationObserved(1, "torn-change", "")]),
    ("lost-update", [*GOOD, ViolationObserved(1, "lost-update", "")]),
    ("wrong-restore", [*GOOD, ViolationObserved(1, "wrong-restore", "")]),
    ("unrepaired", [*GOOD, ViolationObserved(1, "unrepaired", "")]),
    ("no-failover", [*GOOD, ViolationObserved(1, "no-failover", "")]),
    ("judged-slow", [*GOOD, ViolationObserved(1, "judged-slow", "")]),
    ("no-adaptation", [*GOOD, LASTING_CUT, TransactionOp(19, 15, "processor", "commit", "fail", ())]),
    ("no-adaptation", [*SENDS, LASTING_CUT, send(15, "3d", took=3)]),
    ("throughput", slow_ack(acks_per_second=1)),
    ("election", [*slow_ack(stable_leaders=True), ControllerObserved(0, 1, 1), ControllerObserved(5, 2, 2)]),
    ("election", [*slow_ack(stable_leaders=True), *(PartitionObserved(n, 0, n, n, (), ()) for n in (1, 2))]),
    ("crash", [*GOOD, ViolationObserved(1, "crash", "")]),
    ("invariant", [*GOOD, ViolationObserved(1, "invariant", "")]),
    ("no-recovery", [*GOOD, ViolationObserved(1, "no-recovery", "")]),
    ("slow-recovery", [*slow_ack(recovery_seconds=5), kill(2, 4)]),
    ("downtime", [*slow_ack(downtime_seconds=5), kill(2, 11)]),
    ("availability", slow_ack(availability=0.5)),
]
LEGAL: dict[str, list[HistoryEvent]] = {
    "an uncertain send is missing": [*GOOD, send(4, "3d", "info")],
    "an uncertain send is read": [*SENDS, send(4, "3d", "info"), *final("0a 1b 2c 3d")],
    "a duplicate without idempotence": [ClientStarted(0, "p", idempotent=False), *SENDS, *final("0a 1b 2c 3c")],
    "a duplicate after librdkafka's epoch bump": [LIBRDKAFKA, TIMED_OUT, *SLOW_SENDS, *final("0a 1b 2c 3c")],
    "a gap in the offsets": [send(1, "0a"), send(2, "5b"), *final("0a 5b")],
    "reading again after a rebalance": [*HANDOVER, AssignOp(12, "x", (0,)), poll(13, "0a 1b 2c", "x")],
    "a job returns after its deadline": [*LEASED, restart(4.5, 6, 1), poll(9, "0a", "x")],
    "a job returns after a crash": [*LEASED, kill(4.5, 6), poll(5, "0a", "x")],
    "a job returns after all nodes were stopped": [*LEASED, restart(4.5, 6, 1, 2, 3), poll(7, "0a", "x")],
    "a job returns after two stops at once": [*LEASED, restart(4.2, 6, 1), restart(4.5, 6, 2), poll(7, "0a", "x")],
    "a late commit": [*HANDOVER, commit(5, "x", 1, "info"), commit(6, "x", 2), poll(11, "1b 2c", "y")],
    "a key continues after a dead letter": [*APP, AppFinished(40, (0,))],
    "a key twice in one batch": [*APP, HandlerOp(7, 6, 0, "ok"), AppFinished(40, ())],
    "a redelivery": [*APP, HandlerOp(5, 4, 0, "ok"), HandlerOp(9, 8, 0, "ok"), AppFinished(40, ())],
    "no acks during a fault": [*slow_ack(acks_per_second=1), kill(0.2, 0.5)],
    "a fenced owner": [*HANDOVER, poll(11, "2c", "y"), commit(12, "y", 3), commit(13, "x", 2, "info")],
    "a read during a write": [*GOOD, *WRITES, RegisterOp(7, 4, "y", "r", "read", 1, "ok")],
    "downtime while a fault lasts": [*slow_ack(recovery_seconds=5), kill(2, 11)],
}
INCONCLUSIVE: dict[str, list[HistoryEvent]] = {
    "No record was sent": [],
    "not read at the end": [*SENDS],
    "no observable effect": [*GOOD, kill(1, 2, "")],
    "No fault was injected": [*GOOD, RunStarted(0, ChaosScenario(faults=(FaultRule(("kill",)),)), "", ())],
    "Partition 1 was never available to p": [*GOOD, send(4, "0d", "info", partition=1)],
    "last send of p": [*GOOD, SendOp(5, 4, "p", 0, "d", "fail", error="a fatal error")],
    "before the fault pause": [*GOOD, kill(1, 2), RunStarted(0, ChaosScenario(faults=(LATE_PAUSE,)), "", ())],
    "not completed": [*GOOD, RunAborted(5, "a hook has failed")],
    "Only 2 of 12 planned faults": [*GOOD, kill(1, 2), kill(3, 4), TWELVE_FAULTS, HostObserved(5, 0.0, 9.0)],
    "overloaded": [*slow_ack(downtime_seconds=5), HostObserved(11, 8.0, 1.0)],
}


@pytest.mark.parametrize(("name", "events"), BAD, ids=[name for name, _ in BAD])
def test_an_anomaly_is_found_under_its_name(name: str, events: list[HistoryEvent]) -> None:
    verdict = judge_history(decode_history(encode_events(events).splitlines()))
    assert verdict.result == "fail"
    assert {each.name for each in verdict.anomalies} == {name}


def test_every_check_has_a_bad_history() -> None:
    bad = (*BAD, *BAD_TRANSACTIONS.values(), *BAD_SHARES.values(), *BAD_SERVICES.values())
    assert {name for name, _ in bad} == CHECKS.keys()


@pytest.mark.parametrize("name", LEGAL)
def test_a_legal_history_passes(name: str) -> None:
    verdict = judge_history(History(LEGAL[name]))
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("reason", INCONCLUSIVE)
def test_a_history_that_proves_nothing_is_inconclusive(reason: str) -> None:
    verdict = judge_history(History(INCONCLUSIVE[reason]))
    assert verdict.result == "inconclusive"
    assert reason in verdict.explanation


@pytest.mark.parametrize(("fault_at", "result"), [(15, "inconclusive"), (11, "inconclusive"), (4, "fail")])
@pytest.mark.parametrize("limit", [{"downtime_seconds": 2}, {"recovery_seconds": 2}, {"availability": 0.8}], ids=str)
def test_a_wait_before_the_first_fault_proves_nothing(limit: Any, fault_at: float, result: str) -> None:
    run, *events = slow_ack(**limit)
    assert isinstance(run, RunStarted)
    verdict = judge_history(History([replace(run, planned_faults=1), *events, kill(fault_at, fault_at + 0.1)]))
    assert verdict.result == result
    assert ("before any fault was injected" in verdict.explanation) == (result == "inconclusive")


def test_an_overloaded_host_does_not_excuse_a_lost_record() -> None:
    assert judge_history(History([*SENDS, *final("0a"), HostObserved(2, 8.0, 9.0)])).result == "fail"


@pytest.mark.parametrize(
    ("host", "result"),
    [
        (HostObserved(0.6, 0.5, 9.0), "fail"),
        (HostObserved(5, 0.6, 1.0), "fail"),
        (HostObserved(5, 0.0, 2.1), "fail"),
        (HostObserved(5, 0.0, 9.0), "fail"),
        (HostObserved(20, 17.0, 1.0), "inconclusive"),
    ],
    ids=["earlier", "a short stall", "some load", "much load", "a stall that is recorded after the gap"],
)
@pytest.mark.parametrize("limit", [{"downtime_seconds": 2}, {"recovery_seconds": 2}, {"availability": 0.8}], ids=str)
def test_the_host_excuses_only_the_time_that_it_has_cost(limit: Any, host: HostObserved, result: str) -> None:
    assert judge_history(History([*slow_ack(**limit), host])).result == result


@pytest.mark.parametrize(
    ("host", "result"), [(HostObserved(50, 7.0, 9.0), "fail"), (HostObserved(50, 40.0, 1.0), "inconclusive")]
)
@pytest.mark.parametrize(
    "events",
    [
        [ViolationObserved(70, "no-recovery", "node 1 gave no response")],
        [ClientStarted(0, "c", reads=True), poll(4, "0a 1b")],
    ],
    ids=["a node", "a reader"],
)
def test_an_overloaded_host_excuses_a_wait_that_did_not_end(
    events: list[HistoryEvent], host: HostObserved, result: str
) -> None:
    assert judge_history(History([*GOOD, *events, host])).result == result


def test_an_overloaded_host_does_not_excuse_a_record_that_a_reader_has_passed() -> None:
    reader = [ClientStarted(0, "c", reads=True, ordered=False), poll(4, "0a 2c")]
    assert judge_history(History([*GOOD, *reader, HostObserved(30, 30.0, 5.0)])).result == "fail"


def test_checks_of_the_whole_log_have_no_count_without_the_final_read() -> None:
    checks = judge_history(History([*SENDS, poll(4, "0a")])).checks
    assert (checks["lost-write"], checks["duplicate"], checks["poll-skip"]) == (None, None, 0)


@pytest.mark.parametrize(("limit", "anomalies"), [(5, 1), (10, 0)])
def test_a_consumer_has_its_own_limit_of_downtime(limit: float, anomalies: int) -> None:
    run = RunStarted(0, ChaosScenario(guarantees=Guarantees(downtime_seconds=1, read_downtime_seconds=limit)), "", ())
    events = [run, ClientStarted(0, "c", reads=True), *GOOD, poll(9, "0a 1b 2c")]
    assert judge_history(History(events)).checks["downtime"] == anomalies


@pytest.mark.parametrize(("earlier", "fault_s", "gaps"), [((), 20, 0), ((1,), 20, 1), ((), 0.5, 1)])
def test_the_first_rebalance_of_a_group_is_no_downtime(earlier: tuple[int, ...], fault_s: float, gaps: int) -> None:
    member = [ClientStarted(0, "c", reads=True, group="g"), AssignOp(0, "c", earlier), AssignOp(8, "c", (0,))]
    verdict = judge_history(History([*member, *SENDS, poll(9, "0a 1b 2c"), kill(fault_s, fault_s + 1)]))
    assert sum(len(each.gaps) for each in verdict.downtime if each.client == "g") == gaps


@pytest.mark.parametrize(("limit", "anomalies"), [(10, 1), (21, 0)])
def test_the_limit_of_downtime_applies_to_each_acknowledgement(limit: float, anomalies: int) -> None:
    """One record is acknowledged every second, so there is no long gap."""
    run = RunStarted(0, ChaosScenario(guarantees=Guarantees(downtime_seconds=limit)), "", ())
    sends = [send(0, f"0x{number}", took=number + 0.8) for number in range(21)]
    verdict = judge_history(History([run, *sends]))
    assert verdict.checks["downtime"] == anomalies
    assert all("20.80 s" in anomaly.text for anomaly in verdict.anomalies if anomaly.name == "downtime")


def test_a_backlog_from_the_warm_up_is_no_downtime() -> None:
    sends = [send(start, f"{start}x{start}", took=5) for start in range(8)]
    verdict = judge_history(History([*sends, ClientsReady(5)]))
    assert verdict.longest_gap.seconds == 1


def test_throughput_counts_during_a_fault_once_the_failover_is_over() -> None:
    run = RunStarted(0, ChaosScenario(guarantees=Guarantees(acks_per_second=1)), "", ())
    events = [run, send(0.5, "0a"), send(4.5, "1b"), send(5.5, "2c"), *final("0a 1b 2c"), kill(1, 4)]
    assert [each.time for each in judge_history(History(events)).anomalies] == [2, 3]


def test_a_check_without_operations_is_not_shown_as_held() -> None:
    refused = [commit(5, "x", 2, "info"), RegisterOp(7, 6, "y", "r", "read", None, "ok")]
    checks = judge_history(History([*HANDOVER, *refused])).checks
    assert checks["lost-commit"] is checks["nonlinearizable"] is None
    checks = judge_history(History(SENDS)).checks
    assert checks["lost-write"] is checks["poll-skip"] is None


def test_a_pass_names_a_planned_fault_that_did_not_occur() -> None:
    run = RunStarted(0, ChaosScenario(faults=(FaultRule(("kill", "pause")),)), "", ())
    assert judge_history(History([*GOOD, kill(1, 2), run])).explanation.endswith("1 kind of fault was not tested.")


def test_the_history_of_a_killed_test_is_judged_without_its_last_half_line() -> None:
    lines = encode_events([*GOOD, kill(1, 2)])[:-9].splitlines(keepends=True)
    assert "is incomplete" in judge_history(decode_history(lines)).explanation


def test_downtime_is_measured_for_each_partition_and_attributed_to_its_fault() -> None:
    """Sends that fail at once do not end a gap."""
    failing = [send(time, f"0x{time}", "fail", partition=1) for time in (1.5, 2.5)]
    faults = [kill(0.1, 0.2), kill(1.4, 2), kill(3, 4)]
    verdict = judge_history(History([*SENDS, *failing, send(3, "0y", took=0.5, partition=1), *faults]))
    gaps = [(gap.partition, gap.start, gap.end, gap.fault) for each in verdict.downtime for gap in each.gaps]
    assert gaps == [(1, 1.5, 3.5, faults[1])]
