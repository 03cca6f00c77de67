"""Appends to a log: a leader assigns offsets to batches, a follower keeps those that they have."""

from typing import NamedTuple

from ottla.records.batch import (
    CONTROL_BIT,
    TRANSACTIONAL_BIT,
    BatchHeader,
    assign,
    iter_validated,
    parse_header,
    set_log_append_time,
)
from ottla.records.buffer import Buffer
from ottla.records.errors import InvalidRecordError
from ottla.records.transactions import Marker, ProducerIdAndEpoch, marker_at
from ottla.storage.append_times import AppendTimes
from ottla.storage.errors import TransactionalBatchError
from ottla.storage.log_state import LogState
from ottla.storage.producers.errors import (
    InvalidProducerEpochError,
    InvalidTransactionStateError,
    TransactionCoordinatorFencedError,
)
from ottla.storage.producers.producer_state import WINDOW, BatchMetadata, ProducerStates
from ottla.storage.producers.request_ids import FIRST_ID
from ottla.storage.segment import Placed
from ottla.storage.validated_batches import ValidatedBatches, validate_batches


class AppendInfo(NamedTuple):
    """The offsets of appended batches: [base_offset, end_offset)."""

    base_offset: int
    end_offset: int
    leader_epoch: int
    """The epoch that has accepted them."""
    duplicate: bool = False
    """Whether they had been appended before."""
    append_time_ms: int = -1
    """The leader's timestamp under LogAppendTime, otherwise -1."""
    batches: Buffer = b""
    """The bytes that a leader has written."""


class TransactionalAppend(NamedTuple):
    """The batches of a producer whose transaction is known to include this partition."""

    batches: Buffer | ValidatedBatches
    producer: ProducerIdAndEpoch
    from_coordinator: bool = False
    """Whether they are offsets that a group coordinator writes for the producer, without sequence numbers."""


class MarkerAppend(NamedTuple):
    """A transaction marker."""

    marker: Marker
    decision_offset: int | None
    """Where the coordinator's log has the decision; None if an operator aborts. It tells a repeated marker from that of
    the next transaction, which has the same producer epoch in the classic protocol.
    """


LeaderAppend = Buffer | ValidatedBatches | TransactionalAppend | MarkerAppend


def bytes_of(append: LeaderAppend) -> Buffer:
    """Return the batches of an append as they have arrived; none for a marker."""
    if isinstance(append, ValidatedBatches):
        return append.data
    if isinstance(append, TransactionalAppend):
        return bytes_of(append.batches)
    return b"" if isinstance(append, MarkerAppend) else append


def append_as_leader(log: LogState, batches: LeaderAppend, leader_epoch: int, now_ms: int) -> AppendInfo:
    """Validate batches, assign offsets and append them, as PartitionLog.append_as_leader describes."""
    log.check_online()
    assert leader_epoch >= log.epochs.latest_epoch, (leader_epoch, log.epochs.latest_epoch)
    if isinstance(batches, MarkerAppend):
        return _append_marker(log, batches, leader_epoch, now_ms)
    producer, from_coordinator = None, False
    if isinstance(batches, TransactionalAppend):
        batches, producer, from_coordinator = batches
    data, checked, _ = validate_batches(batches, log.config, now_ms)
    for _, header in checked:
        if header.producer_id >= 0:
            log.require_complete()
        if producer is not None:
            if not header.is_transactional:
                raise InvalidTransactionStateError("a batch is not transactional: send it without a transactional id")
            if (header.producer_id, header.producer_epoch) != producer:
                raise InvalidRecordError(
                    "a request with a transactional id may only have transactional batches of one producer"
                )
        elif header.attributes & TRANSACTIONAL_BIT:
            raise TransactionalBatchError(
                f"producer {header.producer_id} sent a transactional batch: the request needs its transactional id"
            )
    duplicate = None if from_coordinator else _find_duplicate(checked, log.producers)
    if duplicate is not None:
        if producer is not None and producer.producer_id not in log.producers.transactions.first_offsets:
            # Otherwise a forged batch with these sequence numbers would take the place of the transaction's own.
            raise InvalidTransactionStateError(
                f"a batch outside of the transaction of producer {producer.producer_id} has these sequence numbers: "
                "abort the transaction"
            )
        return AppendInfo(duplicate[0], duplicate[1], leader_epoch, duplicate=True)
    return _append(log, data, checked, leader_epoch, now_ms)


def _append_marker(log: LogState, append: MarkerAppend, leader_epoch: int, now_ms: int) -> AppendInfo:
    log.require_complete()
    marker, decision_offset = append
    producer_id, epoch = marker.producer
    decision = None if decision_offset is None else (marker.coordinator_epoch, decision_offset)
    entry = log.producers.get(producer_id)
    if entry is not None:
        last_offset, last_epoch = entry.last_marker
        if marker.coordinator_epoch < last_epoch:
            raise TransactionCoordinatorFencedError(
                f"the coordinator of producer {producer_id} is at epoch {last_epoch}, the marker at "
                f"{marker.coordinator_epoch}"
            )
        if decision is not None and decision <= entry.last_decision:
            return AppendInfo(last_offset, last_offset + 1, leader_epoch, duplicate=True)
        if epoch < entry.epoch:
            raise InvalidProducerEpochError(f"producer {producer_id} is at epoch {entry.epoch}, the marker at {epoch}")
    # A marker is not validated: no setting of the topic may keep a transaction open.
    data = bytearray(marker.batch(now_ms))
    appended = _append(log, data, [(0, parse_header(data))], leader_epoch, now_ms, marker)
    if decision is not None:
        log.producers.note_decision(producer_id, decision)
    return appended


def _append(
    log: LogState,
    data: bytearray,
    checked: list[tuple[int, BatchHeader]],
    leader_epoch: int,
    now_ms: int,
    marker: Marker | None = None,
) -> AppendInfo:
    """Write the offsets, the epoch and, under LogAppendTime, the leader's timestamp into `data`, and append it."""
    stamp_ms = now_ms if log.config.message_timestamp_type == "LogAppendTime" else -1
    base = offset = log.log_end_offset
    placed: list[Placed] = []
    for position, header in checked:
        assign(data, position, offset, leader_epoch)
        if stamp_ms >= 0:
            set_log_append_time(data, position, stamp_ms)
        last = offset + header.last_offset_delta
        placed.append((position, offset, last, stamp_ms if stamp_ms >= 0 else header.max_timestamp))
        offset = last + 1
    log.set_clock(now_ms)
    log.append(data, placed, now_ms, now_ms)
    log.epochs.assign(leader_epoch, base)
    for (_, header), place in zip(checked, placed, strict=True):
        if header.producer_id >= 0:
            log.producers.update(header, place[1], now_ms, marker)
    return AppendInfo(base, log.log_end_offset, leader_epoch, append_time_ms=stamp_ms, batches=data)


def append_as_follower(log: LogState, batches: Buffer, times: AppendTimes | None) -> AppendInfo:
    """Append a leader's batches unchanged, as PartitionLog.append_as_follower describes."""
    log.check_online()
    begun_ms, append_ms = times or AppendTimes(log.clock_ms, log.clock_ms)
    log.set_clock(max(log.clock_ms, append_ms))
    start, expected, first = log.local_start_offset, log.log_end_offset, parse_header(batches)
    starts_inside_first = start == expected and first.base_offset < start <= first.last_offset
    if starts_inside_first:
        expected = first.base_offset
    headers, has_gaps = _in_order(batches, expected, log.folder)
    if starts_inside_first:
        # This log is empty, and the leader's log starts inside a batch.
        log.truncate_fully_and_start_at(expected, log.producers)
    _check_first_epoch(log, headers[0][1])
    placed = [(p, h.base_offset, h.base_offset + h.last_offset_delta, h.max_timestamp) for p, h in headers]
    log.append(batches, placed, append_ms, begun_ms, gaps=has_gaps)
    epoch = None
    for position, header in headers:
        if header.partition_leader_epoch != epoch:
            log.epochs.assign(epoch := header.partition_leader_epoch, header.base_offset)
        marker = marker_at(batches, position, header) if header.attributes & CONTROL_BIT else None
        log.producers.update(header, header.base_offset, append_ms, marker)
    log.advance_local_start(start)
    return AppendInfo(headers[0][1].base_offset, log.log_end_offset, headers[-1][1].partition_leader_epoch)


def _check_first_epoch(log: LogState, header: BatchHeader) -> None:
    # Epochs that begin at the log's end have no records: their leaders never appended.
    epoch = header.partition_leader_epoch
    if epoch != log.epochs.latest_epoch:
        log.epochs.truncate_from_end(log.log_end_offset)
    if epoch < log.epochs.latest_epoch:
        raise InvalidRecordError(
            f"{log.folder}: batch at offset {header.base_offset} has epoch {epoch}, below {log.epochs.latest_epoch}"
        )


def _find_duplicate(batches: list[tuple[int, BatchHeader]], producers: ProducerStates) -> tuple[int, int] | None:
    """Return [base, end) of batches that were all appended before, None if they are new.

    Raises the errors of ProducerStates.check, and InvalidRecordError if only some of them are duplicates.
    """
    if len(batches) == 1:
        duplicate = producers.check(batches[0][1])
        return None if duplicate is None else (duplicate.first_offset, duplicate.last_offset + 1)
    duplicates = [duplicate for duplicate in _check_several(batches, producers) if duplicate is not None]
    if not duplicates:
        return None
    if len(duplicates) < len(batches):
        raise InvalidRecordError(
            f"{len(duplicates)} of {len(batches)} batches of one request were appended before, the others were not"
        )
    return duplicates[0].first_offset, duplicates[-1].last_offset + 1


def _check_several(batches: list[tuple[int, BatchHeader]], producers: ProducerStates) -> list[BatchMetadata | None]:
    idempotent = [header.producer_id for _, header in batches if header.producer_id >= 0]
    if not idempotent:
        return []
    if min(idempotent) >= FIRST_ID and len(set(idempotent)) == len(batches):
        # Different requests do not depend on each other.
        return [producers.check(header) for _, header in batches]
    if len(idempotent) > WINDOW:
        raise InvalidRecordError(
            f"{len(idempotent)} batches of idempotent producers in one request; duplicates can only be detected among "
            f"up to {WINDOW}"
        )
    trial = producers.fork(set(idempotent))
    duplicates: list[BatchMetadata | None] = []
    for _, header in batches:
        duplicate = trial.check(header)
        if duplicate is None:
            trial.update(header, 0, 0)
        duplicates.append(duplicate)
    return duplicates


def _in_order(batches: Buffer, expected: int, folder: str) -> tuple[list[tuple[int, BatchHeader]], bool]:
    """Check the CRCs of a leader's batches, their offsets from `expected` on, and that their epochs do not decrease.

    Returns (position, header) of each, and whether an offset is missing. Raises CorruptBatchError, InvalidRecordError.
    """
    headers: list[tuple[int, BatchHeader]] = []
    epoch, has_gaps = -1, False
    for position, header in iter_validated(batches):
        if header.base_offset < expected or header.partition_leader_epoch < epoch:
            raise InvalidRecordError(
                f"{folder}: batch at offset {header.base_offset} of epoch {header.partition_leader_epoch} can't "
                f"follow offset {expected - 1} of epoch {epoch}"
            )
        has_gaps |= header.base_offset > expected
        expected, epoch = header.next_offset, header.partition_leader_epoch
        headers.append((position, header))
    if not headers:
        raise InvalidRecordError("nothing to append: no record batch")
    return headers, has_gaps
