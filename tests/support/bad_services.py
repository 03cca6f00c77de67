"""Hand-written histories of a service. Input N has the id "N", and is sent to offset N at N seconds."""

from typing import Any

from msgspec.structs import replace

from ottla.chaos.history import (
    AppFinished,
    AppRecordSent,
    AppResultSeen,
    ClientsReady,
    FaultInjected,
    HistoryEvent,
    RunStarted,
)
from ottla.chaos.scenario import AppInput, AppResults, AppWorkload, ChaosScenario, FaultRule
from tests.ottla.chaos.histories import GOOD

KILL = FaultInjected(4, 2.5, "kill", "app", (), "1 input was in flight", instances=("billing-1",))
INVOICES = AppResults(topic="invoices", key=True)
PAYMENTS = AppResults(command="psql")
REQUESTS: dict[str, Any] = {"input": AppInput("curl"), "value": "$n"}


def sent(number: int, **changes: Any) -> AppRecordSent:
    return replace(AppRecordSent(number + 0.01, number, "key-0", str(number), number, 0, number), **changes)


def result(number: int, time: float, count: int = 1, **changes: Any) -> AppResultSeen:
    """The offsets of the results follow their times."""
    return replace(AppResultSeen(time, str(number), count, time, 0, round(100 * time)), **changes)


def history(*events: HistoryEvent, committed: int | None = None, **keys: Any) -> list[HistoryEvent]:
    """Input 1 is finished at once, and input 2 is in flight when `billing-1` is killed. The kill ends at 4 s."""
    app = replace(AppWorkload(service="billing", value="$id", results=INVOICES), **keys)
    scenario = ChaosScenario(app=app, faults=(FaultRule(("kill",), ("app",)),))
    start = RunStarted(0, scenario, "", (1,), instances=("billing-1", "billing-2")), ClientsReady(0.5)
    firsts = [result(1, 1.1 + count / 100, count + 1) for count in range(app.results.per_input if app.results else 0)]
    end = AppFinished(90, committed={} if committed is None else {0: committed})
    return [*GOOD, *start, sent(1), *firsts, sent(2), KILL, *events, end]


def probes(count: int) -> list[HistoryEvent]:
    """Return requests after the kill, each with its effect."""
    numbers = range(5, 5 + count)
    return [event for number in numbers for event in (sent(number, partition=-1), result(number, number + 0.1))]


REQUEST = sent(2, id="r", partition=-1)
PROBE = sent(5), result(5, 5.1)
BAD_SERVICES: dict[str, tuple[str, list[HistoryEvent]]] = {
    "the group has committed past it": ("unhandled", history(committed=3)),
    "a probe has arrived": ("unhandled", history(*PROBE)),
    "all probes have arrived": ("unhandled", history(result(2, 3), REQUEST, *probes(20), **REQUESTS)),
    "one of two results is missing": (
        "unhandled",
        history(result(2, 5), committed=3, results=replace(INVOICES, per_input=2)),
    ),
    "an effect has vanished": ("unhandled", history(result(2, 3), result(2, 6, 0), committed=3, results=PAYMENTS)),
    "nothing has passed it": ("app-stalled", history()),
    "the group still waits for it": ("app-stalled", history(*PROBE, committed=2)),
    "a later record was sent during the fault": ("app-stalled", history(sent(3), result(3, 3.1))),
    "a probe of another partition": ("app-stalled", history(sent(5, partition=1), result(5, 5.1))),
    "too few probes": ("app-stalled", history(result(2, 3), REQUEST, *probes(19), **REQUESTS)),
    "a probe is missing, too": (
        "app-stalled",
        history(result(2, 3), REQUEST, *probes(20), sent(40, partition=-1), **REQUESTS),
    ),
    "a second result": ("duplicate-effect", history(result(2, 5), result(1, 5.1, 2), promise="exactly-once")),
    "two effects of a request without an answer": (
        "duplicate-effect",
        history(result(2, 5), sent(3, status="info"), result(3, 6, 2), promise="exactly-once", **REQUESTS),
    ),
    "a later record comes first": ("effect-order", history(sent(3), result(3, 5), result(2, 6), ordered=True)),
    "a long pause": ("app-pause", history(result(2, 9), longest_pause_seconds=6)),
    "requests fail for long": (
        "app-pause",
        history(
            result(2, 3), sent(3, status="info", partition=-1), *probes(9)[-2:], longest_pause_seconds=6, **REQUESTS
        ),
    ),
}
