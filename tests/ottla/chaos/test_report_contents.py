"""The failovers and the lanes that the report derives from a history."""

import re
from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.history import (
    ClientStarted,
    ControllerObserved,
    FaultInjected,
    FinalRead,
    History,
    HistoryEvent,
    PartitionObserved,
    RunStarted,
    SendOp,
)
from ottla.chaos.report.failovers import FailoverFinder
from ottla.chaos.report.lanes import STATES, LaneBar, controller_bars, leader_bars, replica_bars, state_bars
from ottla.chaos.report.page import FIRST_FAULTS, ReportPage
from ottla.chaos.scenario import ChaosScenario


def fault(kind: str, node: int, start: float, end: float) -> FaultInjected:
    return FaultInjected(end, start, kind, "any", (node,), "an effect")


def layout(time: float, leader: int, *isr: int) -> PartitionObserved:
    return PartitionObserved(time, 0, leader, 0, isr, (1, 2, 3))


def sent(kind: str, start: float, end: float) -> SendOp:
    return SendOp(end, start, f"producer-1-{kind}", 0, f"{kind} {start}", "ok")


def history(*events: HistoryEvent) -> History:
    """Node 1 is the controller and the leader at first. The test ends at 60 s."""
    return History([ControllerObserved(0, 1, 1), layout(0, 1, 1, 2, 3), *events, FinalRead(60, "final")])


def finder(*events: HistoryEvent) -> FailoverFinder:
    made = history(*events)
    return FailoverFinder(made, judge_history(made))


def phases(*events: HistoryEvent) -> list[tuple[str, float | None]]:
    (failover,) = finder(*events).failovers()
    return [(each.text, each.end) for each in failover.phases]


def spans(bars: Iterable[LaneBar]) -> list[tuple[float, float, str]]:
    return [(each.start, each.end, each.texts[0]) for each in bars]


def test_a_failover_has_all_its_phases_in_order() -> None:
    changes = ControllerObserved(4.2, 2, 2), layout(4.4, 3, 2, 3), layout(7, 3, 1, 2, 3)
    sends = sent("publish", 4, 4.5), sent("kafka-plain", 4, 5), sent("kafka-plain", 8, 11)
    assert phases(fault("kill", 1, 4, 6), *changes, *sends) == [
        ("new controller: node 1 → 2", 4.2),
        ("new leader of partition 0: node 1 → 3", 4.4),
        ("first ack over gRPC, after a gap of 0.50 s on partition 0", 4.5),
        ("first ack over Kafka, after a gap of 1.00 s on partition 0", 5),
        ("node back (started)", 6),
        ("all in sync", 7),
    ]


def test_a_new_controller_alone_is_a_failover() -> None:
    found = phases(fault("isolate", 1, 4, 6), ControllerObserved(5, 2, 2))
    assert found == [("new controller: node 1 → 2", 5), ("fault ended", 6)]


def test_a_gap_that_ends_with_an_error_has_no_first_ack() -> None:
    failed = SendOp(9, 4, "p", 0, "a", "info")
    found = phases(fault("kill", 1, 4, 6), ControllerObserved(5, 2, 2), failed)
    assert found[-1] == ("first ack for p, after a gap of 5.00 s on partition 0", None)


def test_a_leader_that_returns_to_a_leaderless_partition_is_a_failover() -> None:
    found = phases(fault("kill", 1, 4, 6), layout(5, -1), layout(7, 1, 1), layout(8, 1, 1, 2, 3))
    assert found[1:] == [("new leader of partition 0: node 1 → 1", 7), ("all in sync", 8)]


def test_a_change_belongs_to_the_fault_of_the_old_leader_or_to_none() -> None:
    kill = fault("kill", 1, 4, 6)
    found = finder(kill, fault("slow", 3, 4.5, 6), layout(5, 2, 2, 3), ControllerObserved(5, 2, 2), layout(50, 3, 3))
    assert [(each.fault, len(each.changes)) for each in found.failovers()] == [(kill, 2)]
    assert [each.time for each in found.changes_without_fault()] == [50]


def test_the_return_to_the_preferred_leader_is_not_part_of_a_failover() -> None:
    found = finder(fault("kill", 1, 4, 6), layout(5, 2, 2, 3), layout(7, 2, 1, 2, 3), layout(9, 1, 1, 2, 3))
    assert [each.time for each in found.failovers()[0].changes] == [5]
    assert [each.time for each in found.changes_without_fault()] == [9]


def test_down_paused_and_partitioned_nodes_look_different() -> None:
    made = history(*(fault(kind, 1, n, n + 1) for n, kind in enumerate(("kill", "pause", "isolate", "slow-disk"))))
    assert [each.css for each in state_bars(made, 1)] == ["up", "down", "paused", "partitioned", "hurt"]
    assert {STATES.get(each) for each in KINDS if each.startswith(("isolate", "cut"))} == {"partitioned"}


def test_a_term_ends_when_its_controller_dies() -> None:
    made = history(fault("kill", 1, 4, 6), ControllerObserved(9, 2, 2))
    assert spans(controller_bars(made, 1)) == [(0, 4, "term 1")]
    assert spans(controller_bars(made, 2)) == [(9, 60, "term 2")]


def test_a_pause_without_an_election_only_interrupts_the_roles() -> None:
    made = history(fault("pause", 1, 4, 6), layout(7, 1, 1, 2), layout(9, 2, 1, 2))
    assert spans(controller_bars(made, 1)) == [(0, 4, "term 1"), (6, 60, "term 1")]
    assert spans(leader_bars(made, 1)) == [(0, 4, "0"), (6, 9, "0")]


def test_each_replica_shows_when_it_was_in_the_isr() -> None:
    bars = replica_bars(history(layout(4, 2, 2, 3), layout(7, 2, 1, 2, 3)), 0)
    assert spans(bars[1]) == [(0, 4, "leader"), (4, 7, "out of ISR"), (7, 60, "in ISR")]
    assert spans(bars[3]) == [(0, 60, "in ISR")]


def test_the_worst_fault_comes_first_and_no_fault_is_left_out() -> None:
    made = history(*(fault("kill", 2, n, n + 0.5) for n in range(FIRST_FAULTS + 2)), sent("grpc", 11, 12))
    page = ReportPage(made, judge_history(made)).render_html()
    numbers = re.findall(r'<tr><td><a href="#fault-(\d+)"', page)
    assert [int(each) for each in numbers] == [12, *range(1, 12)]


def page_of(*events: HistoryEvent) -> str:
    made = history(*events)
    return ReportPage(made, judge_history(made)).render_html()


def test_the_times_of_a_failover_include_the_command_of_its_fault() -> None:
    page = page_of(replace(fault("kill", 1, 4, 9), command_s=2), ControllerObserved(5, 2, 2), layout(6.5, 2, 2, 3))
    assert "<td>new controller: node 1 → 2</td><td>1.00\N{NO-BREAK SPACE}s</td>" in page
    assert "<td>new leader of partition 0: node 1 → 2</td><td>2.50\N{NO-BREAK SPACE}s</td>" in page


def test_the_page_shows_the_settings_and_the_group_of_a_client() -> None:
    page = page_of(ClientStarted(0, "member-1.1-kafka", group="group-1", settings={"retry.backoff.ms": "20"}))
    assert "<td>member-1.1-kafka in group-1</td><td>retry.backoff.ms=20</td>" in page


def test_the_page_has_the_colours_of_the_console() -> None:
    console = (Path(__file__).parents[3] / "cluster/console/static/shell.css").read_text(encoding="utf-8")
    variables = re.findall(r"^  --.*;$", page_of(), re.MULTILINE)
    assert variables
    assert [line for line in variables if line not in console] == []


def test_a_dead_node_is_red_and_a_wait_is_not() -> None:
    waits = RunStarted(0, ChaosScenario(), "", (1, 2, 3)), layout(4.5, -1), layout(5, 2, 2, 3), sent("grpc", 4, 5)
    in_legend = page_of().count('class="down"')
    assert page_of(fault("pause", 1, 4, 6), *waits).count('class="down"') == in_legend
    assert page_of(fault("kill", 1, 4, 6), *waits).count('class="down"') == in_legend + 1


def test_the_clients_of_a_partition_share_a_row_that_joins_overlapping_waits() -> None:
    page = page_of(sent("grpc", 4, 7), sent("kafka", 5, 6), sent("publish", 6.5, 8), sent("kafka", 20, 21))
    ((summary, folded),) = re.findall(r'<details><summary><span class="rows">(.*?)</summary>(.*?)</details>', page)
    assert ">3 clients<" in summary
    assert re.findall(r'"waits"><title>(\S+).*?\((\S+) to (\S+)', summary) == [
        ("3.00", "4.00", "8.00"),
        ("1.00", "20.00", "21.00"),
    ]
    assert folded.count('class="waits"') == 4
