"""Checks the promises of a service, of which the test sees only the inputs and the results."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from ottla.chaos.checkers.acks import ServiceAcks
from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.downtime import AFTERMATH_S, Gap, Wait, find_gaps
from ottla.chaos.checkers.host import host_delay_s, host_delayed_wait
from ottla.chaos.checkers.ledger import Ledger
from ottla.chaos.history import AppFinished, AppRecordSent, AppResultSeen, FaultInjected, History, HistoryEvent
from ottla.common.wording import counted, listed

CAUSES = {
    "unhandled": (
        "The service commits or acknowledges a record before it has processed it, perhaps with auto-commit.",
        "It does not wait for the acknowledgement of a send, or for another thread, before it commits.",
        "It catches an error and goes on, or gives up after retries. Name a dead-letter topic in `dead_letters`.",
        "It stores the id, dies before it sends, and then skips the redelivery as a duplicate.",
    ),
    "duplicate-effect": (
        "The effect is not idempotent, but records are delivered again after a crash. Store each id with its effect.",
        "The service sends its results outside the transaction that commits its offsets.",
    ),
    "effect-order": (
        "Several threads or tasks process the records of one key.",
        "A failed record goes to a retry topic, while later ones proceed.",
        "The service's producer retries without idempotence.",
        "An instance that was paused finishes its old records after another one has taken over their partition.",
    ),
    "app-stalled": (
        "The consumer has stopped after an error, while its process keeps running.",
        "A call without a timeout waits for a connection that the fault has broken.",
        "The service retries one record forever, or needs longer than `recovery_seconds`.",
    ),
    "app-pause": (
        "The group waits for the session timeout of a dead instance, which is 45 s by default.",
        "A client waits for the request timeout of a paused node, or backs off for a long time.",
    ),
}
"""The usual causes of each anomaly. The test cannot see which one applies."""
CAUSES_OF_LOST_REQUESTS = (
    "The service answers a request before its record is acknowledged.",
    "The input command prints the id of a request that has failed, as `curl` without `-f` allows.",
)
PARTICIPLES = {"kill": "killed", "pause": "paused", "restart": "restarted", "isolate": "cut off"}
OVERTAKING_S = 1.0
"""A service may finish a later input this long before it would have finished an earlier one."""
LONGER_PAUSE_UNSEEN_S = 3.0
"""If a command showed results later than this, it had failed or hung."""


class ServiceOutcome(msgspec.Struct, frozen=True):
    """What a service has done during a test."""

    inputs: int
    """The acknowledged inputs after the warm-up."""
    repeated: int
    """The inputs with more results than one input has, which at-least-once allows."""
    dead_letters: int
    in_flight: list[int]
    """For each fault of the verdict, the number of inputs that it met without their results."""
    pauses: list[Gap]
    possible_causes: dict[str, tuple[str, ...]]
    """For the name of each anomaly that was found, the most likely first."""

    def has_cause(self, text: str) -> bool:
        """Return whether a text is among the causes, so that no warning needs to repeat it."""
        return any(text in causes for causes in self.possible_causes.values())

    def figures(self) -> str:
        """Return sentences about what is legal but worth knowing."""
        text = (
            f"The test sent {counted(self.inputs, 'input')}: {counted(sum(self.in_flight), 'was', 'were')} in flight "
            f"when a fault began, {counted(self.repeated, 'was', 'were')} processed more than once, and "
            f"{counted(self.dead_letters, 'became a dead letter', 'became dead letters')}."
        )
        if (pause := max(self.pauses, key=lambda pause: pause.seconds, default=None)) is not None:
            when = f"after {_what_happened(pause.fault)}" if pause.fault else "when no fault was active"
            text += f" The longest wait for the next result was {pause.seconds:.1f} s, {when}."
        return text


class _Violation(NamedTuple):
    """An input for which a promise was broken."""

    sent: AppRecordSent
    fault: FaultInjected | None
    proof: tuple[HistoryEvent, ...]


class ServiceChecker:
    """Judges the history of a scenario whose `[app]` is a service."""

    def __init__(self, history: History) -> None:
        app = history.run.scenario.service
        assert app is not None
        assert app.results is not None
        self._history, self._app, self._results = history, app, app.results
        self._ledger = ledger = Ledger(app.results.per_input)
        for event in history.events:
            ledger.add(event)
        self._acknowledged = [sent for sent in ledger.inputs.values() if sent.status == "ok"]
        self._finished_in = defaultdict[int, list[AppRecordSent]](list)
        """The finished inputs of each partition, by offset."""
        for sent in sorted(self._acknowledged, key=_offset):
            if sent.id in ledger.finished:
                self._finished_in[sent.partition].append(sent)
        self._name = f"`{app.service}`" if app.service else "the service"
        self.acks = ServiceAcks(history, app.results.topic)
        self._pauses = list(self._measure_pauses())
        self._repeated = list(self._find_repeated())
        self._in_flight = self._count_in_flight()

    def anomalies(self) -> Iterator[Anomaly]:
        """Return one anomaly for each name and fault, with the ids of all its inputs."""
        for finished in self._history.of_type(AppFinished)[-1:]:
            lost = {sent.id for sent in self._ledger.passed(finished.committed)}
            waiting = sorted(self._ledger.waiting.values(), key=lambda sent: sent.start)
            yield from self._by_fault("unhandled", (self._missing(sent) for sent in waiting if sent.id in lost))
            if stalled := [sent for sent in waiting if sent.id not in lost]:
                # All that follow the first one wait for the same reason.
                fault, by_host = self._fault_of_missing(stalled[0]), host_delayed_wait(self._history, finished.time)
                violations = (self._missing(sent)._replace(fault=fault) for sent in stalled)
                yield from self._by_fault("app-stalled", violations, host_explains=by_host)
        if self._app.promise == "exactly-once":
            yield from self._by_fault("duplicate-effect", self._repeated)
        if self._app.promises_order:
            yield from self._by_fault("effect-order", self._reordered())
        yield from self._long_pauses()

    def _missing(self, sent: AppRecordSent) -> _Violation:
        return _Violation(sent, self._fault_of_missing(sent), (sent, *self._ledger.results.get(sent.id, ())[-2:]))

    def _find_repeated(self) -> Iterator[_Violation]:
        for sent in self._ledger.inputs.values():
            results = self._ledger.results.get(sent.id, ())
            if extra := next((result for result in results if result.count > self._results.per_input), None):
                yield _Violation(
                    sent, self._fault_between(sent, extra), (sent, *results[: self._results.per_input + 1])
                )

    def _first_results_by_key(self) -> Iterable[list[tuple[AppRecordSent, AppResultSeen]]]:
        by_key = defaultdict[str, list[tuple[AppRecordSent, AppResultSeen]]](list)
        for sent in sorted(self._acknowledged, key=lambda sent: sent.offset):
            if results := self._ledger.results.get(sent.id):
                by_key[sent.key].append((sent, results[0]))
        return by_key.values()

    def _reordered(self) -> Iterator[_Violation]:
        """Only first results count, because a redelivery repeats old records. Only a partition has an order."""
        for pairs in self._first_results_by_key():
            latest: dict[int, tuple[AppRecordSent, AppResultSeen]] = {}
            for sent, result in pairs:
                earlier, its_result = latest.get(result.partition, (sent, result))
                if result.offset < its_result.offset:
                    yield _Violation(
                        sent, self._fault_between(earlier, its_result), (earlier, sent, result, its_result)
                    )
                else:
                    latest[result.partition] = sent, result

    def _measure_pauses(self) -> Iterator[Gap]:
        waits, faults = defaultdict[int, list[Wait]](list), self._history.faults
        for sent in self._ledger.inputs.values():
            if sent.status != "ok":
                waits[sent.partition].append(Wait(sent.time, sent.start, succeeded=False))
            elif result := self._ledger.finished.get(sent.id):
                waits[sent.partition].append(Wait(max(result.time, sent.start), sent.start, succeeded=True))
        for partition, partition_waits in sorted(waits.items()):
            for pause in find_gaps(self._name, partition, sorted(partition_waits), faults):
                # The inputs of a burst may already wait for a while when their fault begins.
                during = next((fault for fault in faults if pause.start <= fault.start < pause.end), pause.fault)
                yield msgspec.structs.replace(pause, fault=during)

    def _certain_length(self, pause: Gap) -> float:
        """Return how long a pause has lasted at least. Its last result may have been there before the test saw it."""
        ends = [result.after for result in self._ledger.finished.values() if result.time == pause.end]
        return min(ends, default=pause.end) - pause.start

    def _pauses_above_limit(self) -> list[Gap]:
        limit_s = self._app.longest_pause_seconds
        end = self._history.outage_at
        # After a fault of all instances, none is left to take over, which the limit may rely on.
        pauses = [pause for pause in self._pauses if not (pause.fault and pause.fault.moment)]
        return [pause for pause in pauses if limit_s is not None and min(pause.end, end) - pause.start > limit_s]

    def _long_pauses(self) -> Iterator[Anomaly]:
        limit_s = self._app.longest_pause_seconds or 0
        for pause in self._pauses_above_limit():
            if (seconds := self._certain_length(pause)) > limit_s:
                what = "request" if pause.partition < 0 else f"record of partition {pause.partition}"
                when = f"after {_what_happened(pause.fault)}" if pause.fault else f"from {pause.start:.1f} s"
                text = f"{self._name} finished no {what} for {seconds:.1f} s {when}; the limit is {limit_s:g} s"
                by_host = seconds - host_delay_s(self._history, pause.start, pause.end) <= limit_s
                in_warm_up = self._history.warm_up_explains(pause.start, pause.end, limit_s)
                yield Anomaly("app-pause", pause.start, text, (), by_host, fault=pause.fault, in_warm_up=in_warm_up)

    def _fault_of_missing(self, sent: AppRecordSent) -> FaultInjected | None:
        """Return the fault at the time when an input was due. In a backlog, that is long after it was sent.

        A record was due between the results of its neighbours. The neighbours of a request are unknown.
        """
        start, end = sent.start, sent.time + AFTERMATH_S
        if sent.partition >= 0:
            inputs, results = self._finished_in[sent.partition], self._ledger.finished
            index = bisect_left(inputs, sent.offset, key=_offset)
            end = results[inputs[index].id].time + OVERTAKING_S if index < len(inputs) else self._history.end
            start = max(start, min(results[inputs[index - 1].id].time, end)) if index else start
        faults = [fault for fault in self._history.faults if fault.start <= end and start <= fault.time + AFTERMATH_S]
        return min(faults, key=lambda fault: max(0, start - fault.time), default=None)

    def _fault_between(self, sent: AppRecordSent, result: AppResultSeen) -> FaultInjected | None:
        faults = (fault for fault in reversed(self._history.faults) if fault.start <= result.time)
        return next((fault for fault in faults if sent.start <= fault.time + AFTERMATH_S), None)

    def _by_fault(
        self, name: str, violations: Iterable[_Violation], *, host_explains: bool = False
    ) -> Iterator[Anomaly]:
        by_fault = defaultdict[FaultInjected | None, list[_Violation]](list)
        for violation in violations:
            by_fault[violation.fault].append(violation)
        for fault, group in by_fault.items():
            first, ids = group[0], tuple(violation.sent.id for violation in group)
            text = f"{self._inputs(len(ids))} {self._symptom(name)}, sent {_when(fault, [v.sent for v in group])}"
            yield Anomaly(name, first.sent.start, text, first.proof, host_explains, ids, fault)

    def _inputs(self, count: int) -> str:
        app = self._app
        return counted(count, "request") if app.input else f"{counted(count, 'record')} of `{app.topics[0]}`"

    def _symptom(self, name: str) -> str:
        topic, per_input = self._results.topic, self._results.per_input
        if name == "unhandled" and per_input > 1:
            return f"had fewer than {per_input} results"
        if name == "unhandled":
            return f"never reached `{topic}`" if topic else "never took effect"
        if name == "duplicate-effect" and per_input > 1:
            return f"had more than {per_input} results"
        if name == "duplicate-effect":
            return f"reached `{topic}` more than once" if topic else "took effect more than once"
        if name == "effect-order":
            return f"reached `{topic}` before an earlier one with the same key"
        return f"still had no result at the end, because {self._name} had stalled"

    def summary(self, anomalies: Sequence[Anomaly]) -> str:
        """Return two sentences about all anomalies with the name of the first: what has happened, and when."""
        name = anomalies[0].name
        similar = [anomaly for anomaly in anomalies if anomaly.name == name]
        count = sum(len(anomaly.ids) for anomaly in similar)
        # A mistake that seems to need no fault is the more important news.
        main = max(similar, key=lambda anomaly: (anomaly.fault is None, len(anomaly.ids)))
        inputs = [self._ledger.inputs[input_id] for input_id in main.ids]
        if name == "app-stalled" or count == 1:
            which, inputs = "It was" if count == 1 else "The first was", inputs[:1]
        else:
            which = "All were" if len(similar) == 1 else f"{len(inputs):,} of them {'were' if inputs[1:] else 'was'}"
        what = f"{count:,} of {self._inputs(len(self._acknowledged))} {self._symptom(name)}"
        return f"{what}. {which} sent {_when(main.fault, inputs)}."

    def success(self) -> str:
        """Return the beginning of a sentence about the promises that have held."""
        app = self._app
        promises = [app.promise.replace("-", " "), *["in order for each key"] * app.promises_order]
        if app.longest_pause_seconds is not None:
            promises.append(f"with no wait longer than {app.longest_pause_seconds:g} s")
        name = self._name.replace("the ", "The ", 1)
        dead_letters = f" ({counted(count, 'dead letter')})" if (count := self._dead_letters()) else ""
        return f"{name} handled all {self._inputs(len(self._acknowledged))}{dead_letters} {listed(promises)}"

    def _dead_letters(self) -> int:
        finished = self._ledger.finished
        return sum(sent.id in finished and finished[sent.id].is_dead_letter for sent in self._acknowledged)

    def doubts(self) -> Iterator[str]:
        """Return the reasons why the absence of anomalies proves nothing."""
        if not self._history.of_type(AppFinished):
            yield "The results of the service were not read at the end."
        if not any(self._ledger.results.get(sent.id) for sent in self._acknowledged):
            yield "No input of the service had a result."
        met = list(zip(self._history.faults, self._in_flight, strict=True))
        of_service = [count for fault, count in met if fault.instances]
        if met and not any(of_service or [count for _, count in met]):
            yield (
                f"No fault {'of the service ' * bool(of_service)}began while records were in flight: "
                f"raise `seconds`, or "
                f"{'use a faster command for input' if self._app.input else 'set `rate = 500` in [app]'}."
            )
        if self._app.promises_order:
            yield from self._doubts_about_order()
        for pause in self._pauses_above_limit():
            if pause.seconds - self._certain_length(pause) > LONGER_PAUSE_UNSEEN_S:
                yield f"The wait from {pause.start:.1f} s was not measured: the command for results failed or hung."

    def _doubts_about_order(self) -> Iterator[str]:
        by_key = list(self._first_results_by_key())
        if all(len(pairs) < 2 for pairs in by_key):
            yield "No key had two results, so their order was not checked: lower `keys` in [app]."
        for pairs in [pairs for pairs in by_key if len({result.partition for _, result in pairs}) > 1][:1]:
            yield (
                f"The results of {pairs[0][0].key} are in several partitions of `{self._results.topic}`, which have no "
                f"common order: give each result the key of its input, or remove `ordered`."
            )

    def _count_in_flight(self) -> list[int]:
        """Count for each fault the inputs since the previous one that were certainly unfinished when it began."""
        finished, counts, since = self._ledger.finished, [], 0.0

        def is_open(sent: AppRecordSent, fault: FaultInjected) -> bool:
            if sent.status != "ok":
                return sent.time >= fault.start
            if fault.instances and fault.kind == "kill" and sent.partition < 0 and sent.time > fault.time:
                # The command has not reached the service before the kill, but its successor.
                return False
            return sent.id not in finished or finished[sent.id].after >= fault.start

        for fault in self._history.faults:
            inputs = self._ledger.inputs.values()
            counts.append(sum(since <= sent.start <= fault.start and is_open(sent, fault) for sent in inputs))
            since = fault.start
        return counts

    def outcome(self, anomalies: Sequence[Anomaly]) -> ServiceOutcome:
        """Return the figures for the verdict."""
        of_loss = (*(CAUSES_OF_LOST_REQUESTS if self._app.input else ()), *CAUSES["unhandled"])
        at_node = any(anomaly.name == "unhandled" and anomaly.fault and anomaly.fault.nodes for anomaly in anomalies)
        causes = CAUSES | {"unhandled": self.acks.among_causes(of_loss, is_at_node_fault=at_node)}
        return ServiceOutcome(
            inputs=len(self._acknowledged),
            repeated=len(self._repeated),
            dead_letters=self._dead_letters(),
            in_flight=self._in_flight,
            pauses=self._pauses,
            possible_causes={anomaly.name: causes[anomaly.name] for anomaly in anomalies if anomaly.name in causes},
        )


def _offset(sent: AppRecordSent) -> int:
    return sent.offset


def _what_happened(fault: FaultInjected) -> str:
    if fault.kind not in PARTICIPLES or len(fault.nodes) > 1:
        return f"the {fault}"
    victims = listed([f"`{name}`" for name in fault.instances]) or f"node {fault.nodes[0]}"
    return f"{victims} {'were' if fault.instances[1:] else 'was'} {PARTICIPLES[fault.kind]} at {fault.start:.1f} s"


def _when(fault: FaultInjected | None, inputs: Sequence[AppRecordSent]) -> str:
    """Return when inputs were sent, such as "just before `billing` was killed at 21.4 s"."""
    if fault is None:
        return f"from {min(sent.start for sent in inputs):.1f} s onwards; the test does not know the cause"
    before = [fault.start - sent.start for sent in inputs if sent.start <= fault.start]
    if len(before) == len(inputs):
        return f"{'just ' * (max(before) <= AFTERMATH_S)}before {_what_happened(fault)}"
    return f"{'around the time when' if before else 'after'} {_what_happened(fault)}"
