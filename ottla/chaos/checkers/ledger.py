"""Matches the inputs of a service with its results. A running test and the checker use the same rules.

An input *waits* from its acknowledgement until it has all its results, or a dead letter. Then it is *finished*. An
input that still waits at the end is either lost or belongs to a service that has stalled, and only evidence that the
service has *passed* it tells the two apart:

- Its group has committed a later offset of the partition.
- Or the group's offset is unknown, and a later input of the partition has finished that was sent after the last fault.
  The test keeps sending for this purpose, and calls those inputs probes. The partition of a request is unknown, so all
  probes must have finished.

Inputs of the warm-up are promised nothing, because a new group may begin at the end of its topic.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping

from ottla.chaos.history import AppRecordSent, AppResultSeen, ClientsReady, FaultInjected, HistoryEvent

PROBES_MIN = 20
"""This many requests reach every partition of a small topic, almost certainly."""


class Ledger:
    """Takes the events of a history in their order. A result may come before the acknowledgement of its input."""

    def __init__(self, results_per_input: int) -> None:
        self._per_input = results_per_input
        self._ready_at = 0.0
        self.inputs: dict[str, AppRecordSent] = {}
        """By id, with those that have no acknowledgement."""
        self.results: dict[str, list[AppResultSeen]] = defaultdict(list)
        """By id, without dead letters."""
        self.finished: dict[str, AppResultSeen] = {}
        """The result or dead letter that has finished each id."""
        self.waiting: dict[str, AppRecordSent] = {}
        self.faults_ended_at = 0.0
        self.probes = 0
        """The number of acknowledged inputs since the last fault, or since the start."""
        self._newest_finished: dict[int, float] = {}
        """For each partition with inputs, the latest time at which an input was sent that has finished."""
        self.progress_at: dict[int, float] = {}
        """When an input of each partition last finished."""
        self.longest_wait_s = 0.0
        """The longest time from an input to its results, so far."""

    def add(self, event: HistoryEvent) -> None:
        """Take the next event, of any type."""
        match event:
            case ClientsReady():
                self._ready_at = event.time
                self.inputs.clear()
                self.waiting.clear()
            case FaultInjected():
                self.faults_ended_at, self.probes = event.time, 0
            case AppRecordSent() if event.start >= self._ready_at:
                self.inputs[event.id] = event
                if event.status == "ok":
                    self.probes += event.start >= self.faults_ended_at
                    self._newest_finished.setdefault(event.partition, -1.0)
                    self._match(event.id, event.time)
            case AppResultSeen():
                self._add_result(event)
                self._match(event.id, event.time)

    def _add_result(self, result: AppResultSeen) -> None:
        if not result.is_dead_letter:
            self.results[result.id].append(result)
        if result.is_dead_letter or result.count >= self._per_input:
            self.finished.setdefault(result.id, result)
        elif result.id in self.finished and not self.finished[result.id].is_dead_letter:
            del self.finished[result.id]

    def _match(self, input_id: str, time: float) -> None:
        sent = self.inputs.get(input_id)
        if sent is None or sent.status != "ok":
            return
        if input_id not in self.finished:
            self.waiting[input_id] = sent
        # The second case is an input whose result has come before its acknowledgement.
        elif self.waiting.pop(input_id, None) or time == sent.time:
            self._newest_finished[sent.partition] = max(self._newest_finished[sent.partition], sent.start)
            self.progress_at[sent.partition] = time
            self.longest_wait_s = max(self.longest_wait_s, time - sent.start)

    def partitions_behind(self, time: float) -> list[int]:
        """Return the partitions in which no input has finished that was sent at this time or later."""
        return [partition for partition, sent_at in self._newest_finished.items() if sent_at < time]

    def has_finished_input_since(self, time: float) -> bool:
        """Return whether any input has finished that was sent at this time or later."""
        return any(sent_at >= time for sent_at in self._newest_finished.values())

    def is_half_left(self, time: float, unanswered: int) -> bool:
        """Return whether each partition has finished at most half of the inputs that were sent at this time or later.

        A fault may hit the owner of any partition, so the total says too little. The `unanswered` inputs have no
        partition yet, and count for each.
        """
        balance = Counter[int]()
        for sent in self.inputs.values():
            if sent.start >= time and sent.status == "ok":
                balance[sent.partition] += 1 if sent.id in self.waiting else -1
        return bool(balance or unanswered) and min(balance.values(), default=0) + unanswered >= 0

    def passed(self, committed: Mapping[int, int]) -> list[AppRecordSent]:
        """Return the waiting inputs that the service has passed. `committed` has its group's offset by partition."""
        have_all_probes_finished = self.probes >= PROBES_MIN and all(
            sent.start < self.faults_ended_at for sent in self.waiting.values()
        )

        def is_passed(sent: AppRecordSent) -> bool:
            if sent.partition in committed:
                return committed[sent.partition] > sent.offset
            if sent.partition < 0:
                return have_all_probes_finished
            return self._newest_finished[sent.partition] > max(sent.start, self.faults_ended_at)

        return [sent for sent in self.waiting.values() if is_passed(sent)]
