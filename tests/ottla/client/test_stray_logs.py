"""Which copy of a stray log is restored."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from ottla.client.errors import ClientError
from ottla.client.stray_logs import StrayLogCopy, copies_to_restore, unique_records
from ottla.records.batch import assign
from ottla.records.record import BatchBuilder
from ottla.records.transactions import Marker, ProducerIdAndEpoch
from ottla.v1 import admin_pb2 as pb


def copy(node_id: int, partition: int, epoch: int, end: int, error: str = "") -> StrayLogCopy:
    log = pb.StrayLog(topic="t", partition=partition, latest_leader_epoch=epoch, log_end_offset=end, error=error)
    return StrayLogCopy(node_id, log)


def test_the_longest_copy_with_the_latest_leader_epoch_is_chosen() -> None:
    """A longer copy with an older epoch ends with records that were never acknowledged."""
    copies = [copy(1, 0, 4, 90), copy(2, 0, 5, 80), copy(3, 0, 5, 85), copy(3, 1, 0, 0)]
    best = copies_to_restore([*copies, copy(1, 0, 9, 99, "damaged")])
    assert {number: [each.node_id for each in chosen] for number, chosen in best.items()} == {0: [3], 1: [3]}


def test_a_partition_without_a_copy_is_an_error() -> None:
    with pytest.raises(ClientError, match=r"no stray log of t-1 can be read; node 2 reports: damaged"):
        copies_to_restore([copy(1, 0, 1, 1), copy(2, 1, 1, 1, "damaged")])


class TruncatedCopies:
    """Serves stray logs whose folder is `epoch start end`."""

    async def read_stray_log(self, _node_id: int, folder: str, offset: int) -> bytes:
        epoch, _, end = map(int, folder.split())
        if offset >= end:
            return b""
        builder = BatchBuilder()
        builder.append(0, None, f"{epoch}/{offset}".encode())
        batch = bytearray(builder.build())
        assign(batch, 0, offset, epoch)
        return bytes(batch)


def test_the_records_of_all_truncations_are_restored_once_and_in_order() -> None:
    """Two nodes have truncated records of epoch 0. A later truncation has removed other records at these offsets."""
    copies = [copy(1, 0, 7, 4), copy(1, 0, 0, 5), copy(2, 0, 0, 4)]
    for each in copies:
        each.log.truncated, each.log.log_start_offset = True, 2
        each.log.folder = f"{each.log.latest_leader_epoch} 2 {each.log.log_end_offset}"

    async def restored() -> list[bytes | None]:
        pages = unique_records(TruncatedCopies(), copies_to_restore(copies)[0])
        return [record.value async for page in pages for record in page]

    assert asyncio.run(restored()) == [b"0/2", b"0/3", b"0/4", b"7/2", b"7/3"]


def test_aborted_records_are_not_restored() -> None:
    batches: list[bytearray] = []
    for value in (b"committed", b"aborted", b"undecided"):
        builder = BatchBuilder()
        builder.append(0, None, value)
        batches.append(bytearray(builder.build(producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)))
        batches.append(bytearray(Marker(ProducerIdAndEpoch(7, 0), value == b"committed", 0).batch(0)))
    for offset, batch in enumerate(batches):
        assign(batch, 0, offset, 0)
    admin = AsyncMock()
    admin.read_stray_log.side_effect = lambda _node, _folder, offset: b"".join(batches[offset:5][:1])

    async def restored() -> list[bytes | None]:
        return [record.value async for page in unique_records(admin, [copy(1, 0, 0, 5)]) for record in page]

    assert asyncio.run(restored()) == [b"committed", b"undecided"]
