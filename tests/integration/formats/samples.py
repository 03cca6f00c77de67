"""Writes and reads a sample of each stored form with the product's own code, from fixed values.

A schema shows neither a layout of bytes nor the name of a file, an object or a header. So the samples are recorded:
`python -m tests.integration.formats.samples` adds those that are new, and never removes one. To cover more, add a
sample: the values of a recorded one must stay, because what was recorded has to be read as these values for good.
"""

import json
import random
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple
from unittest.mock import patch
from uuid import UUID

from msgspec.structs import replace

from ottla.client.claim_checks import claim_check
from ottla.client.claim_checks.value_store import ValueStore
from ottla.cluster.groups.records import group_record
from ottla.cluster.membership import directory_id
from ottla.cluster.messaging.delays import records as delays
from ottla.cluster.messaging.delays.receipts import request_receipt_key
from ottla.cluster.messaging.finished import retention as finished_retention
from ottla.cluster.messaging.finished.finish_times import FinishNote
from ottla.cluster.messaging.reading.cursor import Coverage, Cursor, Position, parse_cursor
from ottla.cluster.object_storage import keys
from ottla.cluster.object_storage.backups import catalog
from ottla.cluster.object_storage.chains import object_format
from ottla.cluster.replication import applied_metadata, high_watermarks
from ottla.cluster.security.caller import Caller
from ottla.cluster.shares.core import records as shares
from ottla.cluster.transactions.core import records as transactions
from ottla.common import formats
from ottla.kraft import snapshot_file, synced_end
from ottla.kraft.metadata import records
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataPosition
from ottla.kraft.raft.membership import Member, Membership
from ottla.kraft.raft.messages import Entry, EntryKind, HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.store import FOLDER as METADATA_FOLDER
from ottla.kraft.store import RaftStore
from ottla.records.record import BatchBuilder, Record
from ottla.records.transactions import AbortedTransaction, Marker, ProducerIdAndEpoch
from ottla.retries.core import dead_letter_records, finished_offsets, resets, retry_log_records
from ottla.retries.core.open_numbers import OpenNumbers
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.indexes import index_files
from ottla.storage.log_append import MarkerAppend, TransactionalAppend
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory, LogIdentity
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers import request_ids
from tests.storage.batches import NOW_MS, batch, batches_of, flush

FILE = Path(__file__).parent / "samples.json"
LEVELS = range(records.MIN_METADATA_LEVEL, records.LATEST_METADATA_LEVEL + 1)
TOPIC_ID, URL = UUID(int=7), "s3://bucket/prefix"
PRODUCER = ProducerIdAndEpoch(11, 2)

Parts = dict[str, bytes]
"""Files, objects or headers by their names, or the key and the value of a record."""


class Sample(NamedTuple):
    """A stored form. `write` takes the metadata level; `read` returns everything that a reader learns."""

    write: Callable[[int], Awaitable[Parts]]
    read: Callable[[Parts], Awaitable[object]]
    covers: tuple[formats.Format, ...] = ()


def _disk(files: Parts) -> SimDisk:
    disk = SimDisk(random.Random(1))
    for path, content in files.items():
        if "/" in path:
            disk.make_folder(str(PurePosixPath(path).parent))
        with closing(disk.open(path, create=True)) as file:
            file.append(content)
    return disk


# Files of a node.


async def _write_node(level: int) -> Parts:
    disk = _disk({})
    directory = await LogDirectory.open(disk, node_id=1, cluster_id="c")
    await directory.load(lambda _: LogConfig(), now_ms=NOW_MS)
    await directory.create_logs([(LogIdentity("t", str(TOPIC_ID), 3), LogConfig())], now_ms=NOW_MS)
    await directory_id.read_or_create_id(disk, random.Random(1))
    await directory_id.count_start(disk)
    await high_watermarks.write(disk, {(str(TOPIC_ID), 3): 5}, level)
    await applied_metadata.write(disk, MetadataPosition(9, b"term"), level)
    await directory.close(broker_epoch=4)
    return disk.files()


async def _read_node(files: Parts) -> object:
    disk = _disk(files)
    directory = await LogDirectory.open(disk, node_id=1)
    await directory.load(lambda _: LogConfig(), now_ms=NOW_MS)
    identity = await directory_id.read_or_create_id(disk, random.Random(2)), await directory_id.count_start(disk)
    positions = high_watermarks.read(disk), applied_metadata.read(disk)
    return directory.meta, directory.identities, directory.clean_stop, identity, positions


def _transactional(sequence: int) -> TransactionalAppend:
    builder = BatchBuilder()
    builder.append(NOW_MS + sequence, b"key", b"in a transaction")
    data = builder.build(
        producer_id=PRODUCER[0], producer_epoch=PRODUCER[1], base_sequence=sequence, transactional=True
    )
    return TransactionalAppend(data, PRODUCER)


async def _write_log(level: int) -> Parts:
    """Closed segments and an active one, with a producer, a request id, an aborted transaction and an open one."""
    disk, config = _disk({}), LogConfig(segment_bytes=260, index_interval_bytes=1, metadata_level=level)
    log = PartitionLog.create(disk, "t-0", config, now_ms=NOW_MS)
    appends = [
        batch(b"a", b"b", producer_id=10, base_sequence=0),
        _transactional(0),
        MarkerAppend(Marker(PRODUCER, commit=False, coordinator_epoch=6), None),
        batch(b"c", producer_id=request_ids.id_of("request"), base_sequence=0),
        _transactional(1),
        batch(b"d", timestamp_ms=NOW_MS + 9),
    ]
    for index, each in enumerate(appends):
        log.append_as_leader(each, 1 + index // 2, NOW_MS + index)
        await flush(log)
    log.append_as_leader(batch(b"begins a third segment" * 5), 4, NOW_MS + 6)
    log.reconfigure(replace(config, segment_bytes=1 << 20))
    # So many that the index of the active segment gets a file.
    for index in range(24):
        log.append_as_leader(batch(b"e", timestamp_ms=NOW_MS + 10 + index), 4, NOW_MS + 7)
    await flush(log)
    await log.maintenance.checkpoint()
    files = disk.files()
    await log.close()
    return files


async def _write_finish_times(level: int) -> Parts:
    disk = _disk({})
    await finished_retention.write(disk, {(TOPIC_ID, 3): [FinishNote(NOW_MS, 5)]}, level)
    return disk.files()


async def _read_finish_times(files: Parts) -> object:
    return finished_retention.read(_disk(files))


async def _write_cut_log(level: int) -> Parts:
    """A log whose first records are deleted. From level 9 on, its segment begins within its file."""
    disk, config = _disk({}), LogConfig(segment_bytes=600, index_interval_bytes=1, metadata_level=level)
    log = PartitionLog.create(disk, "t-0", config, now_ms=NOW_MS)
    for index in range(6):
        log.append_as_leader(batch(b"a", producer_id=10, base_sequence=index, timestamp_ms=NOW_MS + index), 1, NOW_MS)
    log.state.advance_local_start(3)
    await log.cutter.free_deleted()
    await log.maintenance.checkpoint()
    files = disk.files()
    await log.close()
    return files


async def _read_cut_log(files: Parts) -> object:
    log = PartitionLog.open(_disk(files), "t-0", LogConfig(), clean=False, now_ms=NOW_MS)
    return batches_of(log), log.state.producers.view()


async def _read_log(files: Parts) -> object:
    disk = _disk(files)
    log = PartitionLog.open(disk, "t-0", LogConfig(), clean=False, now_ms=NOW_MS + 9)
    producers = log.state.producers.before(log.log_end_offset).view(), dict(log.open_transactions)
    saved = [index_files.load(disk, segment.stem, segment.base_offset) for segment in log.state.segments[:-1]]
    indexes = [each and (each.size, each.end_offset, each.last_append_ms, each.crc_sum) for each in saved]
    return batches_of(log), log.state.epochs.entries(), producers, log.aborted_transactions(0, 4, BLOCKING), indexes


async def _write_quorum(_level: int) -> Parts:
    disk, members = _disk({}), Membership.of(Member(1, "node1:9190", directory_id=b"one"), kept_out=[2])
    store = await RaftStore.open(disk, wall_ms=NOW_MS, new_id=b"one")
    entries = Entry(1, 2, EntryKind.MEMBERSHIP, members.encode()), Entry(2, 3, EntryKind.COMMAND, b"command")
    await store.persist(deque([Persist(1, HardState(3, 1), None, None, entries)]))
    await store.save_snapshot(snapshot_file.describe(1, 2, members, b"state"), b"state")
    await store.close()
    return disk.files()


async def _read_quorum(files: Parts) -> object:
    disk = _disk(files)
    synced_offset = synced_end.read_offset(disk, METADATA_FOLDER)
    store = await RaftStore.open(disk, wall_ms=NOW_MS)
    return synced_offset, store.restored(), store.snapshot_data(), store.metadata_directory_id


# Objects.


async def _write_chain(_level: int) -> Parts:
    objects, entries = {}, []
    for offset in range(2):
        batches, aborted = memoryview(batch(b"a", base_offset=offset)), [AbortedTransaction(11, offset, 5)]
        chunk = object_format.Chunk.of(range(offset, offset + 1), NOW_MS + 1, batches, aborted)
        entries, parts = object_format.encode_object(entries, [chunk], 4, b"%08d" % offset)
        objects[f"{keys.partition_folder('c', TOPIC_ID, 3)}/{keys.TAIL}0/{entries[-1].name}"] = b"".join(parts)
    return objects


async def _read_chain(objects: Parts) -> object:
    found = []
    for key, data in objects.items():
        name = keys.ObjectName.parse(key)
        assert name is not None, key
        entries = object_format.decode_manifest(memoryview(data)[: name.manifest_bytes], name, key)
        chunk = object_format.decode_chunk(memoryview(data)[name.manifest_bytes :], entries[-1], key)
        found.append((name[:3], [(entry.base_offset, entry.end_byte, entry.crc) for entry in entries], chunk))
    return found


async def _write_restore_point(level: int) -> Parts:
    delta = MetadataDelta(EMPTY_IMAGE)
    for each in (records.FeatureLevel(level), records.ClusterId("c"), records.Topic("t", TOPIC_ID)):
        delta.replay(each)
    saved = catalog.SavedMetadata(delta.apply(0, 0), {"num.partitions": "3"}, (("u", 1),), has_authorizer=True)
    point, data = catalog._encode(saved, 8, NOW_MS)
    note = keys.LostOffsets("c", "folder", 1, 2, 8, keys.store_digest(URL))
    return {point.key: data, note.key_in(URL): b"", note.key_in("gs://other"): b"", keys.cluster_key("c"): b""}


async def _read_restore_point(objects: Parts) -> object:
    ((point, data),) = [(point, data) for key, data in objects.items() if (point := keys.RestorePoint.parse(key))]
    image, *others = catalog.decode_restore_point(memoryview(data), URL, point)
    notes = [keys.LostOffsets.parse(key, URL) for key in objects]
    return point[:-1], image.cluster_id, list(image.topics_by_id), others, notes, keys.cluster_key("c") in objects


# Records and texts.


def _fixed(encode: Callable[[], Parts], decode: Callable[[Parts], object], *covers: formats.Format) -> Sample:
    """Return the sample of a form that needs neither the metadata level nor I/O."""

    async def write(_level: int) -> Parts:
        return encode()

    async def read(parts: Parts) -> object:
        return decode(parts)

    return Sample(write, read, covers)


def _record(record: Any, decode: Callable[[bytes, bytes], object], *covers: formats.Format) -> Sample:
    def encode() -> Parts:
        return dict(zip(("key", "value"), record.encoded(), strict=True))

    return _fixed(encode, lambda parts: decode(parts["key"], parts["value"]), *covers)


def _text(encode: Callable[[], str], decode: Callable[[str], object], *covers: formats.Format) -> Sample:
    return _fixed(lambda: {"text": encode().encode()}, lambda parts: decode(parts["text"].decode()), *covers)


def _cursor(*more: Any) -> Sample:
    return _text(lambda: Cursor(TOPIC_ID, True, {3: Position(5, 2)}, *more).to_text(), parse_cursor, formats.CURSOR)


def _checkpoint() -> str:
    known = OpenNumbers(0, 0)
    known.numbers.set(range(1000), is_member=True)
    known.read_to, known.edits = 1001, {3: 1000}
    return known.checkpoint(range(5, 999))


def _read_checkpoint(text: str) -> Any:
    known = OpenNumbers(0, 1001)
    headers = dead_letter_records.decision_headers(dead_letter_records.DeadLetterVerdict.DISCARDED, [5])
    headers.append(("ottla-dead-letters-open", text.encode()))
    known.read(1001, dead_letter_records.read(1001, NOW_MS, None, None, headers))
    return known.is_whole and (list(known.numbers), known.edits)


def _dead_letter(headers: Callable[[], Any]) -> Sample:
    def decode(parts: Parts) -> object:
        return dead_letter_records.read(1, NOW_MS, b"key", b"value", list(parts.items()))

    return _fixed(lambda: dict(headers()), decode, formats.DEAD_LETTER_RECORD)


def _retry_headers(postponed: int = 0) -> Parts:
    kind = retry_log_records.RetryRecordType.IN_RETRY_LOG
    mark = retry_log_records.RetryLogRecord(kind, 1, 2, 3, 4, 5, "how", "source", 6, 7, 8, 1, "why", "lease", 1)
    mark = mark._replace(postponed=postponed, after=9, group="g")
    return dict([*mark.headers(), *retry_log_records.copy_headers(Record(2, NOW_MS, None, None, (("own", b"1"),)))])


def _read_retry(parts: Parts) -> object:
    headers = tuple(parts.items())
    return retry_log_records.read(headers), retry_log_records.original(Record(0, 0, None, None, headers))


async def _write_claim_check(_level: int) -> Parts:
    parts: Parts = {}

    class Objects:
        async def put(self, key: str, data: bytes) -> None:
            parts[key] = data

    store = ValueStore(None)
    with patch.object(store, "_objects", Objects()), patch("os.urandom", bytes):
        value, headers = await store.upload("t", b"large", ())
    return {**parts, **dict(headers), "value": value}


async def _read_claim_check(parts: Parts) -> object:
    record = Record(0, 0, None, parts["value"], tuple(parts.items()))
    assert claim_check.has_claim_check(record)
    check = claim_check.accepted_claim_check("t", record, 100)
    return check, parts[check.key]


_ORIGIN = dead_letter_records.RecordOrigin("t", 3, 5, NOW_MS, "g", str(TOPIC_ID))
_REASON = dead_letter_records.FailureReason("Error", "message", "trace", 2)
_DELAYED = str(delays.DelayKey(delays.DelayTarget("t", 3), 255)), delays.DelayValue(NOW_MS, TOPIC_ID, 4, b"batch")
_NAMED = delays.NamedVersion("n", 1, Caller("User:a", "h", "c", "GRPC"), b"f", "0 6 * * *", "UTC", 2, is_last_run=True)
_PART = delays.Origin("t/1/00000000000000fe", (7, 8))
_RECEIPT = delays.Receipt(1, b"f", delays.Outcome.TOO_LATE, 2, 3, 4, NOW_MS, 5, has_ended_schedule=True)
_OFFSET = group_record.OffsetCommitValue(offset=5, leader_epoch=2, metadata="m", commit_timestamp=1, topic_id=TOPIC_ID)
_SHARE = shares.ShareSnapshot(1, 2, 3, 4, 5, 6, [shares.StateBatch(4, 7, shares.DeliveryState.ARCHIVED, 2)], [(3, 4)])
_TRANSACTION = transactions.TransactionMetadata(
    PRODUCER,
    1,
    transactions.TransactionState.PREPARE_ABORT,
    (("t", 3),),
    4,
    5,
    ProducerIdAndEpoch(11, 1),
    b"r",
    "User:a",
)

SAMPLES = {
    "files of a node": Sample(
        _write_node, _read_node, (formats.IDENTITY_FILE, formats.HIGH_WATERMARKS, formats.APPLIED_METADATA)
    ),
    "partition log": Sample(_write_log, _read_log, (formats.LOG_CHECKPOINT, formats.PRODUCER_STATE)),
    "partition log with deleted records": Sample(_write_cut_log, _read_cut_log),
    "finish times": Sample(_write_finish_times, _read_finish_times, (formats.FINISH_TIMES,)),
    "metadata log": Sample(_write_quorum, _read_quorum, (formats.QUORUM_STATE, formats.SNAPSHOT_HEADER)),
    "chain of objects": Sample(_write_chain, _read_chain, (formats.MANIFEST,)),
    "restore point": Sample(_write_restore_point, _read_restore_point, (formats.RESTORE_POINT,)),
    "claim check": Sample(_write_claim_check, _read_claim_check, (formats.CLAIM_CHECK,)),
    "delayed record": _record(
        delays.DelayRecord(*_DELAYED),
        lambda key, value: (delays.DelayKey.parse(key.decode()), delays.decode(value)),
        formats.DELAYED_RECORD,
    ),
    "scheduled record": _record(
        delays.DelayRecord(_DELAYED[0], delays.DelayValue(NOW_MS, TOPIC_ID, 4, b"batch", 2, 5, 6, (7,), _NAMED, _PART)),
        lambda _key, value: delays.decode(value),
        formats.DELAYED_RECORD,
    ),
    "delayed record with a fingerprint": _record(
        delays.DelayRecord(_DELAYED[0], delays.DelayValue(NOW_MS, TOPIC_ID, 4, b"batch", 2, fingerprint=b"f")),
        lambda _key, value: delays.decode(value),
    ),
    "receipt of a scheduled record": _record(
        delays.DelayRecord(request_receipt_key("cancel", 255), _RECEIPT),
        lambda key, value: (key, delays.decode_receipt(value)),
        formats.DELAY_RECEIPT,
    ),
    "committed offset": _record(
        group_record.GroupRecord(group_record.OffsetCommitKey(group="g", topic="t", partition=3), _OFFSET),
        group_record.decode_record,
    ),
    "share state": _record(
        shares.ShareStateRecord(shares.SharePartitionKey("g", TOPIC_ID, 3), _SHARE), shares.decode_record
    ),
    "transaction state": _record(transactions.TransactionRecord("id", _TRANSACTION), transactions.decode_record),
    "cursor": _cursor(),
    "cursor of keys": _cursor(Coverage(frozenset({1, 2}), began_with_tail=True)),
    "cursor with a time": _cursor(Coverage(), NOW_MS),
    "finished offsets": _text(
        lambda: finished_offsets.encode(5, [finished_offsets.OffsetRange(7, 300)]), partial(finished_offsets.decode, 5)
    ),
    "skip of a queue": _text(
        lambda: resets.skip_to((5, finished_offsets.encode(5, [finished_offsets.OffsetRange(7, 300)])), 6)[1],
        partial(resets.continued, 6),
    ),
    "open dead letters": _text(_checkpoint, _read_checkpoint),
    "retry": _fixed(_retry_headers, _read_retry, formats.RETRY_LOG_RECORD),
    "postponed retry": _fixed(partial(_retry_headers, 10), _read_retry),
    "dead letter": _dead_letter(lambda: dead_letter_records.dead_letter_headers([("own", b"1")], _ORIGIN, _REASON)),
    "decision about a dead letter": _dead_letter(
        lambda: dead_letter_records.decision_headers(dead_letter_records.DeadLetterVerdict.EDITED, [1], (), NOW_MS)
    ),
}


def recorded_samples() -> dict[str, list[Parts]]:
    """Return all that each sample has ever written, oldest first."""
    return {
        name: [{part: bytes.fromhex(text) for part, text in parts.items()} for parts in written]
        for name, written in json.loads(FILE.read_bytes()).items()
    }


async def record() -> None:
    """Add what the samples write today."""
    recorded = recorded_samples()
    for name, sample in SAMPLES.items():
        for level in LEVELS:
            if (parts := await sample.write(level)) not in recorded.setdefault(name, []):
                recorded[name].append(parts)
    FILE.write_text(json.dumps(recorded, indent=0, default=bytes.hex) + "\n", "utf-8")


if __name__ == "__main__":
    simulate(record())
