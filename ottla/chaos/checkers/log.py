"""Checks that each partition behaves as one append-only log (Jepsen's analysis of Redpanda 21.10.1, section 2)."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.history import AssignOp, FinalRead, History, Polled, PollOp, SendOp

Observations = dict[Polled, SendOp | PollOp]
"""The first operation that saw each record."""


def check_log(history: History) -> Iterator[Anomaly]:
    """Find lost, duplicated, invented and reordered records."""
    seen: Observations = {}
    for event in history.events:
        if isinstance(event, SendOp) and event.status == "ok" and event.offset >= 0:
            seen.setdefault((event.partition, event.offset, event.value), event)
        elif isinstance(event, PollOp):
            for record in event.records:
                seen.setdefault(record, event)
    yield from _lost_writes(history, seen)
    yield from _inconsistent_offsets(seen)
    yield from _wrong_values(history, seen)
    yield from _send_order(history)
    yield from _poll_order(history, seen)


def sends_during_epoch_bumps(history: History) -> set[SendOp]:
    """Return the sends that were in progress when another send of their producer timed out. They may be duplicated."""
    sends = [send for send in history.of_type(SendOp) if history.client(send.client).bumps_epoch]
    timeouts: dict[str, list[float]] = defaultdict(list)
    for send in sorted(sends, key=lambda send: send.time):
        if send.status == "info":
            timeouts[send.client].append(send.time)
    return {
        send
        for send in sends
        if bisect_left(timeouts[send.client], send.start) < bisect_right(timeouts[send.client], send.time)
    }


def _proof(record: Polled, operation: SendOp | PollOp) -> SendOp | PollOp:
    """Reduce a poll to the record that matters."""
    return PollOp(operation.time, operation.client, (record,)) if isinstance(operation, PollOp) else operation


def _lost_writes(history: History, seen: Observations) -> Iterator[Anomaly]:
    """Compare with the final read. Without one, a record is lost if consumers have passed it and none has read it."""
    finals = history.of_type(FinalRead)[-1:]
    in_log, highest = set[tuple[int, str]](), dict[int, int]()
    for poll in history.of_type(PollOp):
        if not finals or poll.client == finals[0].client:
            for partition, offset, value in poll.records:
                in_log.add((partition, value))
                highest[partition] = max(highest.get(partition, -1), offset)
    # A consumer that gets records out of order has not passed those before its highest offset.
    is_ordered = all(history.client(poll.client).ordered for poll in history.of_type(PollOp))
    promised = seen | {(op.partition, op.offset, op.value): op for op in history.of_type(SendOp) if op.status == "ok"}
    for record, operation in promised.items():
        partition, offset, value = record
        if (partition, value) not in in_log and (finals or (is_ordered and 0 <= offset <= highest.get(partition, -1))):
            how = "acknowledged" if isinstance(operation, SendOp) else "read"
            text = f"{value} was {how} at offset {offset} of partition {partition} and is no longer in the log"
            yield Anomaly("lost-write", operation.time, text, (_proof(record, operation), *finals))


def _inconsistent_offsets(seen: Observations) -> Iterator[Anomaly]:
    firsts: dict[tuple[int, int], Polled] = {}
    for record, operation in seen.items():
        first = firsts.setdefault(record[:2], record)
        if first != record:
            text = f"offset {record[1]} of partition {record[0]} had the values {first[2]} and {record[2]}"
            proof = _proof(first, seen[first]), _proof(record, operation)
            yield Anomaly("inconsistent-offsets", operation.time, text, proof)


def _wrong_values(history: History, seen: Observations) -> Iterator[Anomaly]:
    sends = {(send.partition, send.value): send for send in history.of_type(SendOp)}
    # A history that was cut off lacks the sends that had not ended.
    has_all_sends = bool(history.of_type(FinalRead))
    firsts: dict[tuple[int, str], Polled] = {}
    unprotected = sends_during_epoch_bumps(history)
    for record, operation in seen.items():
        partition, offset, value = record
        send, first = sends.get((partition, value)), firsts.setdefault((partition, value), record)
        if send is None:
            if has_all_sends:
                text = f"{operation.client} read {value[:80]!r}, which no producer sent to partition {partition}"
                yield Anomaly("unexpected-read", operation.time, text, (_proof(record, operation),))
        elif send.status == "fail":
            text = f"{operation.client} read {value}, although its send had failed"
            yield Anomaly("G1a", operation.time, text, (send, _proof(record, operation)))
        elif first != record and history.client(send.client).idempotent and send not in unprotected:
            text = f"{value} is at the offsets {first[1]} and {offset} of partition {partition}"
            yield Anomaly("duplicate", operation.time, text, (_proof(first, seen[first]), _proof(record, operation)))


def _send_order(history: History) -> Iterator[Anomaly]:
    latest: dict[tuple[str, int], SendOp] = {}
    for send in sorted(history.of_type(SendOp), key=lambda send: (send.start, send.offset)):
        if send.status == "ok" and send.offset >= 0 and history.client(send.client).ordered:
            before = latest.get((send.client, send.partition))
            latest[send.client, send.partition] = send
            if before is not None and send.offset <= before.offset:
                text = f"{send.value} got offset {send.offset}, but the earlier {before.value} got {before.offset}"
                yield Anomaly("nonmonotonic-send", send.time, text, (before, send))


def _poll_order(history: History, seen: Observations) -> Iterator[Anomaly]:
    """Offsets may have gaps, for example for transaction markers. Only a known record counts as skipped."""
    known: dict[int, list[int]] = defaultdict(list)
    for partition, offset in sorted({record[:2] for record in seen}):
        known[partition].append(offset)
    latest: dict[tuple[str, int], tuple[Polled, PollOp]] = {}
    for event in history.events:
        if isinstance(event, AssignOp):
            for partition in event.partitions:
                latest.pop((event.client, partition), None)
        elif isinstance(event, PollOp) and history.client(event.client).ordered:
            for record in event.records:
                partition, offset, _ = record
                before = latest.get((event.client, partition))
                latest[event.client, partition] = record, event
                if before is None:
                    continue
                last, offsets = before[0][1], known[partition]
                if offset <= last or offsets[bisect_right(offsets, last)] < offset:
                    name = "int-" * (before[1] is event) + ("nonmonotonic-poll" if offset <= last else "poll-skip")
                    text = f"{event.client} read offset {offset} of partition {partition} directly after {last}"
                    yield Anomaly(name, event.time, text, (_proof(*before), _proof(record, event)))
