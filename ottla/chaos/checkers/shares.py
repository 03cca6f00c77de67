"""Checks that a share group locks each record for one member, completes it, and then never delivers it again.

Two things limit what a history proves. An acknowledgement below the start offset succeeds without a lock. And a fetch
without a response may have raised the delivery counts in its partition, and been the last delivery of one record.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import permutations
from typing import NamedTuple

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.host import host_delayed_wait
from ottla.chaos.history import (
    AcknowledgeName,
    DeleteRecordsOp,
    History,
    PartitionObserved,
    SendOp,
    ShareAcknowledgeOp,
    ShareFetchOp,
    SharesFinished,
    StartOffsetObserved,
    TransactionOp,
)
from ottla.chaos.scenario import ShareWorkload

WORKLOAD_TOPIC = ""
SHARE_CHECKS = "redelivery", "overlapping-locks", "wrong-delivery-count", "skipped-record", "stuck-record"
COMPLETING = "accept", "reject"
SETTLED_S = 10.0
"""This long before and after a fault or a change of a partition, locks may be lost with their leader or connection."""
LATE_S = 2.0
"""A node may serve a fetch this long after its client has given up, or after a fault has held it up."""
LOCK_SHARE = 0.9
"""A lock lasts for this share of its duration at least. librdkafka only lets the test estimate when a fetch began."""


class RecordId(NamedTuple):
    """The position of a record."""

    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"offset {self.offset} of {self.topic or 'partition'}{'-' if self.topic else ' '}{self.partition}"


class _Delivery(NamedTuple):
    fetch: ShareFetchOp
    value: str
    delivery_count: int
    acknowledgements: list[tuple[ShareAcknowledgeOp, AcknowledgeName]]


class _LostFetch(NamedTuple):
    """The time in which a fetch may have acquired records that nobody has seen."""

    start: float
    end: float


def check_shares(history: History) -> Iterator[Anomaly]:
    """Find all anomalies of the share group."""
    checker = _ShareChecker(history)
    for record in checker.deliveries:
        yield from checker.wrong_deliveries(record)
        yield from checker.overlapping_locks(record)
    for finished in history.of_type(SharesFinished)[-1:]:
        yield from checker.incomplete_records(finished)


def exercised_share_checks(history: History) -> set[str]:
    """Return the names of the anomalies that the share group of a history could have shown."""
    is_confirmed = any(acknowledgement.status == "ok" for acknowledgement in history.of_type(ShareAcknowledgeOp))
    return set(SHARE_CHECKS) if is_confirmed and history.of_type(SharesFinished) else set()


def due_records(history: History) -> dict[RecordId, SendOp | TransactionOp]:
    """Return the records that were written after the group's start, each with its confirmed send or transaction."""
    records: dict[RecordId, SendOp | TransactionOp] = {
        RecordId(WORKLOAD_TOPIC, send.partition, send.offset): send for send in history.of_type(SendOp)
    }
    for transaction in history.of_type(TransactionOp):
        records |= {RecordId(write.topic, write.partition, write.offset): transaction for write in transaction.writes}
    return {
        record: writer
        for record, writer in records.items()
        if writer.status == "ok" and record.offset >= 0 and writer.start >= history.ready_at
    }


class _ShareChecker:
    """Indexes a history by record."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._settings = history.run.scenario.shares or ShareWorkload()
        self._due = due_records(history)
        acknowledgements = defaultdict(list)
        for acknowledgement in history.of_type(ShareAcknowledgeOp):
            acknowledgements[acknowledgement.fetch].append(acknowledgement)
        self.deliveries: dict[RecordId, list[_Delivery]] = defaultdict(list)
        self._lost_fetches: dict[tuple[str, int], list[_LostFetch]] = defaultdict(list)
        for fetch in history.of_type(ShareFetchOp):
            # A leader takes a delivery back before it answers with an error, unless the lock has expired by then.
            is_undone = fetch.is_refused and fetch.time - fetch.start < LOCK_SHARE * self._settings.lock_seconds
            if fetch.error and not is_undone:
                self._lost_fetches[fetch.topic, fetch.partition].append(self._lost(fetch))
            for index, (offset, value, count) in enumerate(fetch.records):
                types = [(operation, operation.types[index]) for operation in acknowledgements[fetch]]
                delivery = _Delivery(fetch, value, count, types)
                self.deliveries[RecordId(fetch.topic, fetch.partition, offset)].append(delivery)
        transactions = history.of_type(TransactionOp)
        self._aborted = {
            write.value: writer for writer in transactions for write in writer.writes if writer.status == "fail"
        }
        self._compacted = {write.topic for writer in transactions for write in writer.writes if write.key}
        deletions = sorted(history.of_type(DeleteRecordsOp), key=lambda deletion: deletion.offset)
        self._log_starts = {(deletion.topic, deletion.partition): deletion.offset for deletion in deletions}

    def _lost(self, fetch: ShareFetchOp) -> _LostFetch:
        end = fetch.time
        if not fetch.is_refused:
            for fault in sorted(self._history.faults, key=lambda fault: fault.start):
                if fault.start <= end + LATE_S:
                    end = max(end, fault.time)
            end += LATE_S
        return _LostFetch(fetch.start, end)

    def wrong_deliveries(self, record: RecordId) -> Iterator[Anomaly]:
        """Find deliveries that contradict an abort, the delivery limit, or an earlier acknowledgement."""
        for fetch, value, count, _ in self.deliveries[record]:
            text = f"{fetch.client} got {record} with the delivery count {count}"
            if writer := self._aborted.get(value):
                yield Anomaly("G1a", fetch.time, f"{text}, but {writer} was not committed", (writer, fetch))
            if not 1 <= count <= (limit := self._settings.delivery_limit):
                yield Anomaly("wrong-delivery-count", fetch.time, f"{text}; the limit is {limit}", (fetch,))
            for earlier in self.deliveries[record]:
                for confirmed, name in earlier.acknowledgements:
                    if confirmed.status == "ok" and confirmed.time <= fetch.start:
                        after = f"{text}, after the {name} of delivery {earlier.delivery_count} was confirmed"
                        if name in COMPLETING:
                            yield Anomaly("redelivery", fetch.time, after, (confirmed, fetch))
                        elif name == "release" and count <= earlier.delivery_count:
                            yield Anomaly("wrong-delivery-count", fetch.time, after, (confirmed, fetch))

    def overlapping_locks(self, record: RecordId) -> Iterator[Anomaly]:
        """Find deliveries at a time when another one certainly had the lock."""
        for first, second in permutations(self.deliveries[record], 2):
            if first.fetch.time <= second.fetch.time < self._locked_until(record, first) and (
                first.fetch.time <= second.fetch.start or second.fetch.time < self._locked_until(record, second)
            ):
                text = f"{second.fetch.client} got {record} while {first.fetch.client} had its lock"
                yield Anomaly(
                    "overlapping-locks", second.fetch.time, text, (first.acknowledgements[-1][0], second.fetch)
                )

    def _locked_until(self, record: RecordId, delivery: _Delivery) -> float:
        """Return the time until which a delivery certainly had its lock."""
        fetch, until = delivery.fetch, 0.0
        for acknowledgement, _ in delivery.acknowledgements:
            if acknowledgement.status == "ok" and not self._may_be_complete(record, acknowledgement.time, delivery):
                until = acknowledgement.start
            # The test observes only the leaders of the workload's topic.
            elif record.topic == WORKLOAD_TOPIC and self._is_settled(fetch.start, acknowledgement.time):
                expiry = fetch.start + LOCK_SHARE * self._settings.lock_seconds
                until = max(until, min(acknowledgement.start, expiry))
        return until

    def _is_settled(self, start: float, end: float) -> bool:
        history = self._history
        changes = [(fault.start, fault.time) for fault in history.faults]
        changes += [
            (seen.time, seen.time) for seen in history.of_type(PartitionObserved) if seen.time > history.ready_at
        ]
        return not any(first - SETTLED_S < end and start < last + SETTLED_S for first, last in changes)

    def _may_be_complete(self, record: RecordId, time: float, excluded: _Delivery) -> bool:
        return self._is_seen_complete(record, time, excluded) or bool(self._possible_last_deliveries(record, time))

    def _is_seen_complete(self, record: RecordId, time: float, excluded: _Delivery | None = None) -> bool:
        """Return whether a record may be accepted, rejected, over the limit or removed, without any lost fetch."""
        if record.topic in self._compacted or record.offset < self._log_starts.get(record[:2], 0):
            return True
        deliveries = self._deliveries_before(record, time)
        return any(delivery.delivery_count >= self._settings.delivery_limit for delivery in deliveries) or any(
            name in COMPLETING and acknowledgement.status != "fail" and acknowledgement.start <= time
            for delivery in deliveries
            if delivery is not excluded
            for acknowledgement, name in delivery.acknowledgements
        )

    def _deliveries_before(self, record: RecordId, time: float) -> list[_Delivery]:
        return [delivery for delivery in self.deliveries.get(record, ()) if delivery.fetch.start <= time]

    def _possible_last_deliveries(self, record: RecordId, time: float) -> list[int]:
        """Return the indexes of the lost fetches that together may have taken a record to its limit, if they suffice.

        The count of a delivery includes the lost ones before it.
        """
        deliveries = self._deliveries_before(record, time)
        written = self._due[record].start if record in self._due else 0.0
        since = max([written, *(delivery.fetch.start for delivery in deliveries)])
        fetches = enumerate(self._lost_fetches[record[:2]])
        unseen = [index for index, fetch in fetches if since <= fetch.end and fetch.start <= time]
        seen = max((delivery.delivery_count for delivery in deliveries), default=0)
        return unseen if seen + len(unseen) >= self._settings.delivery_limit else []

    def _skipped(self, passed: Mapping[RecordId, StartOffsetObserved]) -> Iterator[RecordId]:
        """Yield the passed records that nothing has completed.

        A last delivery has only one record, so each record at the limit needs a lost fetch of its own. The fetches and
        the records both have time spans, for which it is optimal to serve the earliest deadline first.
        """
        open_records = [record for record in passed if not self._is_seen_complete(record, passed[record].time)]
        used = set[tuple[str, int, int]]()
        for record in sorted(open_records, key=lambda record: passed[record].time):
            fetches = self._lost_fetches[record[:2]]
            candidates = self._possible_last_deliveries(record, passed[record].time)
            if unused := [index for index in candidates if (*record[:2], index) not in used]:
                used.add((*record[:2], min(unused, key=lambda index: fetches[index].end)))
            else:
                yield record

    def incomplete_records(self, finished: SharesFinished) -> Iterator[Anomaly]:
        """Find records that the start offset has passed too early, and the first one that it has not passed."""
        observations: dict[tuple[str, int], list[StartOffsetObserved]] = defaultdict(list)
        for observed in reversed(self._history.of_type(StartOffsetObserved)):
            observations[observed.topic, observed.partition].append(observed)
        stuck, passed = set[tuple[str, int]](), dict[RecordId, StartOffsetObserved]()
        for record, writer in sorted(self._due.items()):
            later = observations[record[:2]]
            while later and later[-1].offset <= record.offset:
                later.pop()
            if later:
                passed[record] = later[-1]
            elif record[:2] not in stuck:
                stuck.add(record[:2])
                text = f"after the last fault, the start offset of the share group did not pass {record}"
                is_delayed = host_delayed_wait(self._history, finished.time)
                yield Anomaly("stuck-record", finished.time, text, (writer,), is_delayed)
        for record in self._skipped(passed):
            text = f"the start offset passed {record}, which was not accepted, rejected or over the delivery limit"
            fetches = (delivery.fetch for delivery in self.deliveries.get(record, ()))
            yield Anomaly("skipped-record", passed[record].time, text, (self._due[record], *fetches, passed[record]))
