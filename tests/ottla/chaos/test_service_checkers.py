"""The checker of services finds each broken promise in a hand-written history, and never guesses."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from ottla.chaos.apps.results import describe_missing_id, id_in, id_of_dead_letter
from ottla.chaos.checkers.ledger import Ledger
from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.plan import plan_faults
from ottla.chaos.faults.support import target_types
from ottla.chaos.history import (
    AppFinished,
    AppLogged,
    FaultInjected,
    History,
    HistoryEvent,
    HostObserved,
    RunStarted,
    TopicDescribed,
    decode_history,
    encode_events,
)
from ottla.chaos.report.files import PAGE, write_reports
from ottla.chaos.scenario import AppResults, FaultRule
from ottla.chaos.scenario_files import parse_scenario, scenario_text
from ottla.client.records import ConsumerRecord
from tests.support.bad_services import BAD_SERVICES, PAYMENTS, PROBE, REQUESTS, history, result, sent
from tests.support.examples import examples

LEGAL = {
    "a redelivery": history(result(1, 5, 2), result(2, 5.1)),
    "an old record again, after a newer one": history(result(2, 5), result(1, 5.1, 2), ordered=True),
    "another key comes first": history(sent(3, key="key-1"), result(3, 5), result(2, 6), ordered=True),
    "no order was promised": history(sent(3), result(3, 5), result(2, 6)),
    "a dead letter": history(result(2, 5, is_dead_letter=True), dead_letters="orders.DLT", promise="exactly-once"),
    "a request without an answer or an effect": history(result(2, 5), sent(3, status="info"), **REQUESTS),
    "a result before its acknowledgement": history(result(2, 5), sent(6, time=7), result(6, 6.5)),
    "a record of the warm-up": history(result(2, 5), sent(0), committed=3),
    "results of others": history(result(2, 5), result(77, 5, 3), promise="exactly-once"),
    "a command shows a result a second late": history(
        result(2, 8.5, after=7.5), results=PAYMENTS, longest_pause_seconds=6
    ),
}
INCONCLUSIVE = {
    "records were in flight": history(result(2, 2.1)),
    "records were in flight: raise": history(result(2, 3, after=2.2), results=PAYMENTS),
    "No fault of the service began": history(
        result(2, 2.1), sent(5), result(5, 7), FaultInjected(8, 6, "kill", "any", (1,), "down")
    ),
    "use a faster command": history(
        result(2, 2.1), sent(2, id="r", partition=-1, time=6), result(2, 6, id="r"), **REQUESTS
    ),
    "not read at the end": [event for event in history(*PROBE) if not isinstance(event, AppFinished)],
    "several partitions": history(result(2, 5, partition=1), ordered=True),
    "No key had two results": history(result(2, 5, is_dead_letter=True), ordered=True),
    "was not measured": history(result(2, 20, after=3), results=PAYMENTS, longest_pause_seconds=6),
    "overloaded": history(HostObserved(80, 30, 1)),
}
SERVICE = """
faults = [{ kinds = ["kill"], roles = ["app"] }]
[app]
service = "billing"
value = "$id"
results = { topic = "invoices", key = true }
"""
TOPIC = 'topic = "invoices", key = true'


@pytest.mark.parametrize("case", BAD_SERVICES)
def test_an_anomaly_is_found_under_its_name(case: str) -> None:
    name, events = BAD_SERVICES[case]
    verdict = judge_history(decode_history(encode_events(events).splitlines()))
    assert (verdict.result, {anomaly.name for anomaly in verdict.anomalies}) == ("fail", {name})


@pytest.mark.parametrize("case", LEGAL)
def test_a_legal_history_passes(case: str) -> None:
    verdict = judge_history(History(LEGAL[case]))
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("reason", INCONCLUSIVE)
def test_a_history_that_proves_nothing_is_inconclusive(reason: str) -> None:
    verdict = judge_history(History(INCONCLUSIVE[reason]))
    assert verdict.result == "inconclusive"
    assert reason in verdict.explanation


def test_the_verdict_and_the_report_say_what_was_lost_and_when(tmp_path: Path) -> None:
    log: list[HistoryEvent] = [AppLogged(2.1, "billing-1", "got <order> 2"), AppLogged(4, "billing-2", "rebalanced")]
    events = History(history(sent(2, id="x"), *PROBE, *log))
    verdict = judge_history(events)
    assert verdict.explanation == (
        "2 of 4 records of `orders` never reached `invoices`. "
        "All were sent just before `billing-1` was killed at 2.5 s."
    )
    assert (verdict.checks["unhandled"], verdict.checks["duplicate-effect"]) == (2, None)
    write_reports(tmp_path, events, verdict)
    page = (tmp_path / PAGE).read_text(encoding="utf-8")
    for text in ("Ids: 2, x", "got &lt;order&gt; 2", "rebalanced", "before it has processed it", ">billing-2</text>"):
        assert text in page


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (TOPIC, 'topic = "invoices"', "say where the id is"),
        (TOPIC, 'topic = "orders", key = true', "would count as results"),
        (TOPIC, 'topic = "invoices", regex = "("', "not a regular expression"),
        (f"{TOPIC} }}", 'command = "psql" }\nordered = true', "`ordered` can be checked only"),
        (f"{TOPIC} }}", 'command = "psql" }\nlongest_pause_seconds = 1', "cannot measure waits"),
        (f"results = {{ {TOPIC} }}", "", "needs `results`"),
        ('value = "$id"', 'value = "$n"', "each record needs its id"),
        ('value = "$id"', 'key = "$id"\nordered = true', "no two records have the same key"),
        ('value = "$id"', 'input = { command = "curl" }\nordered = true', "`ordered` can be checked only"),
        ("[app]", '[app]\ninput = { command = "curl" }', "`value` describes the test's own records"),
        ("[app]", "[app]\ninstances = 3", "`instances` applies only to `command`"),
        ("[app]", "[app]\nredeliver = 0.2", "`redeliver` applies only to `file`"),
        ('service = "billing"', 'file = "billing.py"', "`results` needs a `service`"),
        ('["kill"]', '["slow-disk"]', "not a fault of a service"),
        ('{ kinds = ["kill"], roles = ["app"] }', "", "a service needs"),
    ],
)
def test_a_scenario_that_could_not_show_its_promise_is_refused(old: str, new: str, message: str) -> None:
    with pytest.raises(ChaosError, match=message):
        plan_faults(parse_scenario(SERVICE.replace(old, new)), 0)


def test_a_scenario_with_a_service_is_printed_as_it_is_read() -> None:
    scenario = parse_scenario(SERVICE + 'headers = { type = "order" }\ndead_letters = { topic = "d", header = "id" }')
    assert parse_scenario(scenario_text(scenario)) == scenario


def test_the_kill_of_the_service_comes_first() -> None:
    text = SERVICE.replace('["app"]', '["leader", "app", "controller"]').replace('["kill"]', '["pause", "kill"]')
    for seed in range(20):
        plan = plan_faults(parse_scenario(text), seed)
        assert [(fault.kind, fault.role) for fault in plan[:4]] == 3 * [("kill", "app")] + [("pause", "app")]


def test_a_topic_is_not_blamed_for_a_loss_at_a_kill_of_the_service() -> None:
    verdict = judge_history(History(history(TopicDescribed(0, "orders", 1, {}), committed=3)))
    assert (verdict.result, verdict.weak_settings) == ("fail", [])


def test_a_wait_belongs_to_a_fault_that_begins_during_it() -> None:
    explanation = judge_history(History(history(result(2, 9), longest_pause_seconds=6))).explanation
    assert "for 7.0 s after `billing-1` was killed at 2.5 s" in explanation


@pytest.mark.parametrize(
    ("place", "value", "expected"),
    [
        (AppResults("t", key=True), b"", "k"),
        (AppResults("t", header="id"), b"", "h"),
        (AppResults("t", header="other"), b"", ""),
        (AppResults("t", pointer="/a/0/b~1c"), b'{"a": [{"b/c": 7}]}', "7"),
        (AppResults("t", pointer="/a"), b'{"a": {}}', ""),
        (AppResults("t", pointer="/a"), b"\xff", ""),
        (AppResults("t", pointer="/a"), b"[" * 100_000, ""),
        (AppResults("t", regex=r"order (\d+)"), b"invoice 1 for order 23", "23"),
        (AppResults("t", regex=r"\d+"), b"order 23", "23"),
        (AppResults("t", regex=r"\d+"), None, ""),
    ],
    ids=lambda value: str(value)[:20],
)
def test_an_id_is_found_where_the_scenario_says(place: AppResults, value: bytes | None, expected: str) -> None:
    assert id_in(ConsumerRecord("t", 0, 0, 0, b"k", value, (("id", b"h"),)), place) == expected


def test_a_dead_letter_without_the_header_is_recognized_by_its_value() -> None:
    value = b'{"at": 1798761600000, "original": {"id": 1234567890}}'
    assert id_of_dead_letter(ConsumerRecord("t", 0, 0, 0, None, value, ())) == "1234567890"


def test_a_backlog_needs_waiting_inputs_in_every_partition() -> None:
    ledger = Ledger(1)
    assert not ledger.is_half_left(0, unanswered=0)
    for event in (sent(1), sent(2), sent(3), sent(4, partition=1)):
        ledger.add(event)
    ledger.add(result(1, 5))
    assert ledger.is_half_left(0, unanswered=0)
    ledger.add(result(4, 5))
    assert not ledger.is_half_left(0, unanswered=0)
    assert ledger.is_half_left(0, unanswered=1)


@pytest.mark.parametrize(
    ("kinds", "once", "expected"),
    [(("kill", "pause"), True, "pass"), (("kill", "pause"), False, "inconclusive"), (("pause",), True, "inconclusive")],
)
def test_a_rule_with_once_needs_one_of_its_kinds(kinds: tuple[str, ...], once: bool, expected: str) -> None:
    rules = (FaultRule(kinds, ("app",), at=1, once=once),)
    events = [
        replace(event, scenario=replace(event.scenario, faults=rules)) if isinstance(event, RunStarted) else event
        for event in history(result(2, 5))
    ]
    assert judge_history(History(events)).result == expected


def test_the_documented_scenarios_are_valid() -> None:
    for scenario in map(parse_scenario, examples("chaos/services/scenario/")):
        assert plan_faults(scenario, 0)
        assert "compose" in target_types(scenario)


def test_the_verdict_says_if_a_mistake_needs_no_fault() -> None:
    repeats = result(1, 1.5, 2), result(2, 5), result(2, 6, 2), sent(3), result(3, 5), result(3, 6, 2)
    explanation = judge_history(History(history(*repeats, promise="exactly-once"))).explanation
    assert explanation.endswith("1 of them was sent from 1.0 s onwards; the test does not know the cause.")


@pytest.mark.parametrize(("neighbours_at", "is_blamed"), [((21.9, 30), True), ((15.1, 17.1), False)])
def test_a_loss_is_blamed_on_the_fault_at_the_time_when_the_record_was_due(
    neighbours_at: tuple[float, float], is_blamed: bool
) -> None:
    """Record 6 is sent 16 s before the kill, and waits in a backlog. Or the service drops it well before the kill."""
    kill = FaultInjected(24, 22, "kill", "app", (), "in flight", instances=("billing-1",))
    before, after = result(5, neighbours_at[0]), result(7, neighbours_at[1])
    verdict = judge_history(History(history(result(2, 5), sent(5), sent(6), sent(7), before, after, kill, committed=8)))
    assert [(anomaly.ids, anomaly.fault) for anomaly in verdict.anomalies] == [(("6",), kill if is_blamed else None)]


def test_a_single_record_is_in_the_singular() -> None:
    verdict = judge_history(History(history(*PROBE)))
    assert verdict.anomalies[0].text.startswith("1 record of `orders` never reached")
    assert "1 was in flight" in verdict.service.figures()


def test_the_timeline_comes_before_the_logs_which_are_from_the_time_of_the_fault(tmp_path: Path) -> None:
    events = History(history(*PROBE, AppLogged(2.4, "billing-1", "just before"), AppLogged(40, "billing-2", "far off")))
    write_reports(tmp_path, events, judge_history(events))
    page = (tmp_path / PAGE).read_text(encoding="utf-8")
    assert page.index('class="timeline"') < page.index("Ids: 2") < page.index("billing-1  just before")
    assert "far off" not in page
    assert "no log lines from billing-2" in page


@pytest.mark.parametrize("data", [b"\0\0\0\0\x01\xa4\x8b\xb0\x99\x09", b"\n\n1234567890"], ids=["avro", "protobuf"])
@pytest.mark.parametrize(
    "place", [AppResults("t", key=True), AppResults("t", header="id"), AppResults("t", pointer="/id")]
)
def test_binary_data_is_not_printed_and_the_error_says_what_works(data: bytes, place: AppResults) -> None:
    record = ConsumerRecord("t", 0, 0, 0, data, data, (("id", data),))
    assert id_in(record, place) == ""
    message = describe_missing_id(record, place)
    assert re.fullmatch(f"[ -~]*value: {len(data)} bytes of binary data[ -~]*Avro or Protobuf[ -~]*", message)
    with_text = ConsumerRecord("t", 0, 0, 0, b"7", data, (("id", b"7"),))
    assert id_in(with_text, place) == ("" if place.pointer else "7")


def test_a_text_without_an_id_is_shown() -> None:
    record = ConsumerRecord("t", 0, 0, 0, None, '{\n  "name": "Zoë"\n}'.encode(), ())
    assert describe_missing_id(record, AppResults("t", pointer="/id")).endswith('(key: none, value: { "name": "Zoë" })')
