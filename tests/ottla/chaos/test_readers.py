"""Readers continue with their cursors at every node. tests/mutants/read_histories.toml has bugs for these tests."""

import pytest
from msgspec.structs import replace

from ottla.chaos.checkers.reads import check_reads
from ottla.chaos.history import DeleteRecordsOp, History, HistoryEvent, ReadOp, SendOp
from ottla.chaos.scenario import ChaosScenario, FaultRule, Guarantees, StorageWorkload, TransactionWorkload, Workload
from ottla.chaos.scenario_files import load_scenario
from ottla.chaos.simulation import simulate_scenario

pytestmark = pytest.mark.level("ci")

READERS = Workload(partitions=2, rate=8, producers=("grpc",), consumers=("read", "read"), groups=())
FAILOVER = ChaosScenario(
    seconds=8,
    node_config={"log.retention.check.interval.ms": "500"},
    workload=READERS,
    faults=(FaultRule(("isolate",), ("leader",), 3, at=2),),
    guarantees=Guarantees(15),
)
NO_READERS = replace(READERS, rate=1, consumers=())


def passing_calls(scenario: ChaosScenario) -> list[ReadOp]:
    result = simulate_scenario(scenario)
    assert result.verdict.result == "pass", result.verdict.explanation
    assert result.verdict.checks["wrong-read"] == 0
    return list(result.history.of_type(ReadOp))


def test_readers_get_every_record_once_through_a_failover() -> None:
    assert sum(bool(call.records) for call in passing_calls(FAILOVER)) > len(READERS.consumers)


def test_readers_get_whole_transactions() -> None:
    transactions = TransactionWorkload(("kafka",), ("read",), 3, 3, {"commit": 2, "abort": 1})
    assert passing_calls(replace(FAILOVER, workload=NO_READERS, transactions=transactions))


def test_old_cursors_meet_compaction_and_retention() -> None:
    passing_calls(replace(FAILOVER, workload=NO_READERS, storage=StorageWorkload(("compacted", "trimmed"), rate=12)))


def test_a_reader_is_told_of_an_unclean_election() -> None:
    workload = replace(READERS, partitions=1, topic_config={"unclean.leader.election.enable": "true"})
    result = simulate_scenario(replace(load_scenario("stale-replica", seed=0), workload=workload))
    assert result.verdict.checks["lost-write"]
    assert result.verdict.checks["wrong-read"] == 0
    assert {call.out_of_range for call in result.history.of_type(ReadOp)} == {"", "POSITION_OUT_OF_RANGE"}


CALL = ReadOp(3, 2, "reader", "topic", ((0, 0, "a"),), caught_up_after=0)
DELETED = replace(CALL, out_of_range="OFFSET_OUT_OF_RANGE")


@pytest.mark.parametrize(
    ("events", "anomalies"),
    [
        ([CALL, CALL], 1),
        ([CALL, replace(CALL, client="other")], 0),
        ([CALL, SendOp(1.9, 1, "producer", 0, "a", "ok", 0)], 1),
        ([CALL, SendOp(2.1, 1, "producer", 0, "a", "ok", 0)], 0),
        ([DELETED, DeleteRecordsOp(1, "topic", 0, 1)], 1),
        ([DELETED, DeleteRecordsOp(1, "topic", 0, 2)], 0),
        ([replace(CALL, out_of_range="POSITION_OUT_OF_RANGE"), DeleteRecordsOp(1, "topic", 0, 2)], 1),
    ],
)
def test_the_checker_reports_only_what_a_history_proves(events: list[HistoryEvent], anomalies: int) -> None:
    assert len([*check_reads(History(events), has_lost_records=False)]) == anomalies
