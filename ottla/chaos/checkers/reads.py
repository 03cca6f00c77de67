"""Checks what only Read promises. The checkers of the log and of transactions find the records that a reader lacks."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.history import DeleteRecordsOp, History, Polled, ReadOp, SendOp, TransactionOp
from ottla.errors import ErrorCode


def check_reads(history: History, *, has_lost_records: bool) -> Iterator[Anomaly]:
    """Find repeated records, an early `caught_up`, and cursors that were refused without a reason.

    If the log has lost records, as in an unclean election, a node must refuse the cursors that follow them.
    """
    calls = history.of_type(ReadOp)
    committed_at = _commit_times(history) if calls else {}
    positions: dict[str, dict[int, int]] = defaultdict(dict)
    for call in calls:
        next_offsets = positions[call.client]
        for number, record in enumerate(call.records):
            partition, offset, _ = record
            if offset < next_offsets.get(partition, 0):
                yield _wrong_record(call, record, f"offset {next_offsets[partition] - 1}")
            elif 0 <= call.caught_up_after <= number and committed_at.get(record, math.inf) < call.start:
                yield _wrong_record(call, record, "caught_up, although it was committed before the call")
            next_offsets[partition] = offset + 1
        if call.out_of_range:
            if not (has_lost_records or _follows_deletion(history, call, next_offsets)):
                text = f"{call.client} got {call.out_of_range}, although {call.topic} had lost no record"
                yield Anomaly("wrong-read", call.time, text, (replace(call, records=call.records[-1:]),))
            next_offsets.clear()


def _wrong_record(call: ReadOp, record: Polled, earlier: str) -> Anomaly:
    text = f"{call.client} read offset {record[1]} of {call.topic}-{record[0]} after {earlier}"
    return Anomaly("wrong-read", call.time, text, (replace(call, records=(record,)),))


def _commit_times(history: History) -> dict[Polled, float]:
    """Return when each record was certainly committed. Only idempotent producers always wait for the replicas."""
    return {
        (send.partition, send.offset, send.value): send.time
        for send in history.of_type(SendOp)
        if send.status == "ok" and history.client(send.client).idempotent
    } | {
        (write.partition, write.offset, write.value): transaction.time
        for transaction in history.of_type(TransactionOp)
        if transaction.status == "ok"
        for write in transaction.writes
    }


def _follows_deletion(history: History, call: ReadOp, next_offsets: Mapping[int, int]) -> bool:
    return call.out_of_range == ErrorCode.OFFSET_OUT_OF_RANGE.name and any(
        deletion.topic == call.topic and deletion.offset > next_offsets.get(deletion.partition, 0)
        for deletion in history.of_type(DeleteRecordsOp)
    )
