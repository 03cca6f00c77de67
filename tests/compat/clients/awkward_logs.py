"""Writes logs that are valid but unusual, and predicts what a consumer gets from them."""

import itertools
import random
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from ottla.records.batch import iter_headers
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, decode_batch
from ottla.wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tests.compat.admin_scenarios import alter
from tests.compat.clients.roles import EARLIEST
from tests.compat.produce_scenarios import send
from tests.compat.read_scenarios import offsets
from tests.compat.target import Target
from tests.compat.transaction import Producer

SEGMENT_BYTES, VALUE_BYTES = 512, 44
FULL = 7
"""A batch of so many records leaves no room in its segment, not even for a marker."""
TOPIC_RESOURCE, SET = 2, 0


class Record(NamedTuple):
    """producer: of its transaction."""

    offset: int
    key: int
    value: str | None
    producer: Producer | None
    aborted: bool = False


class Log:
    """Partition 0 of a new topic with small segments. `starts` has the offsets from which it is worth reading."""

    def __init__(self, target: Target, upload: Callable[[], object]) -> None:
        """Create the topic. upload: copies all records to the object store, for which compaction waits."""
        self.target = target
        self.upload = upload
        self.topic = target.topic(segment_bytes=str(SEGMENT_BYTES))
        self.starts = [EARLIEST]
        self.records: list[Record] = []
        self.open_transactions: dict[Producer, int] = {}
        self._sequences: dict[Producer, int] = {}
        self._numbers = itertools.count(1000)

    def new_keys(self, count: int = FULL) -> list[int]:
        """Return keys that no record has."""
        return list(itertools.islice(self._numbers, count))

    def append(
        self, keys: Iterable[int], producer: Producer | None = None, *, delete: bool = False, gzip: bool = False
    ) -> int:
        """Write one batch, and return its base offset. producer: begins or continues its transaction."""
        builder, compression = BatchBuilder(), Compression.GZIP if gzip else Compression.NONE
        pairs = [(key, None if delete else str(next(self._numbers)).zfill(VALUE_BYTES)) for key in keys]
        for key, value in pairs:
            builder.append(time.time_ns() // 10**6, b"%04d" % key, value.encode() if value else None)
        if producer is None:
            error, base = send(self.target, self.topic, builder.build(compression=compression))
        else:
            assert producer.add((self.topic, 0)) == ["NONE"]
            sequence = self._sequences.get(producer, 0)
            self._sequences[producer] = sequence + len(pairs)
            batch = builder.build(
                producer_id=producer.id, producer_epoch=producer.epoch, base_sequence=sequence, transactional=True
            )
            error, base = send(self.target, self.topic, batch, transaction=producer.name)
            self.open_transactions.setdefault(producer, base)
        assert error == "NONE"
        self.records += (Record(base + index, *pair, producer) for index, pair in enumerate(pairs))
        return int(base)

    def end(self, producer: Producer, *, commit: bool) -> int:
        """End a transaction, and return the offset of its marker."""
        assert producer.end(commit=commit) == ["NONE"]
        first = self.open_transactions.pop(producer)
        self.records = [
            record._replace(aborted=not commit) if record.producer is producer and record.offset >= first else record
            for record in self.records
        ]
        return self.end_offset() - 1

    def end_offset(self) -> int:
        """Return the high watermark, or -1 if the partition is not served."""
        return int(offsets(self.target, self.topic, -1)[1])

    def configure(self, configs: dict[str, str]) -> None:
        """Change settings of the topic."""
        changes = ((name, SET, value) for name, value in configs.items())
        assert alter(self.target, TOPIC_RESOURCE, self.topic, *changes) == ["NONE"]

    def trim(self, offset: int) -> None:
        """Delete the records before an offset."""
        topics = (DeleteRecordsTopic(name=self.topic, partitions=(DeleteRecordsPartition(offset=offset),)),)
        response = self.target.call(DeleteRecordsRequest(topics=topics), 2, self.target.leader(self.topic))
        assert response.topics[0].partitions[0].low_watermark == offset
        self.records = [record for record in self.records if record.offset >= offset]

    def compact(self) -> None:
        """Wait until only the last record of each key is left. The active segment must have nothing to compact.

        The second compaction removes tombstones.
        """
        self.configure({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"})
        self.upload()
        latest = {record.key: record for record in self.records if not record.aborted}
        self.records = [record for record in self.records if latest.get(record.key) is record]
        self.target.until(lambda: self._stored_offsets() == [record.offset for record in self.records])
        self.records = [record for record in self.records if record.value is not None]

    def last_compression(self) -> int:
        """Return the codec in which the last batch is stored."""
        return next(header.compression for _, header in iter_headers(self._fetch(self.records[-1].offset)))

    def _fetch(self, offset: int) -> bytes:
        partition = FetchPartition(fetch_offset=offset, partition_max_bytes=1 << 20)
        request = FetchRequest(topics=(FetchTopic(topic=self.topic, partitions=(partition,)),))
        batches = self.target.call(request, 12, self.target.leader(self.topic)).responses[0].partitions[0].records
        assert batches, f"a fetch at offset {offset} returns nothing"
        return bytes(batches)

    def _stored_offsets(self) -> list[int]:
        stored: list[int] = []
        position, end = 0, self.end_offset()
        while position < end:
            batches = self._fetch(position)
            for start, header in iter_headers(batches):
                stored += () if header.is_control else (record.offset for record in decode_batch(batches, start))
                position = header.next_offset
        return stored

    def expected(self, start: int, *, with_aborted: bool = False) -> list[tuple[int, str | None]]:
        """Return the offsets and values from `start` to the last stable offset."""
        stable = min(self.open_transactions.values(), default=float("inf"))
        visible = (record for record in self.records if with_aborted or not record.aborted)
        return [(record.offset, record.value) for record in visible if start <= record.offset < stable]


def small_segments(log: Log) -> None:
    """Most batches have a segment of their own."""
    rng = random.Random(1)
    bases = [log.append(log.new_keys(rng.randint(3, FULL))) for _ in range(150)]
    log.starts += [bases[100] - 1]


def recompressed_lz4(log: Log) -> None:
    """The broker has written lz4 frames of one and of several blocks. Unlike producers, it adds block checksums."""
    log.configure({"compression.type": "lz4", "segment.bytes": str(1 << 20)})
    log.target.until(lambda: log.append(log.new_keys()) >= 0 and log.last_compression() == Compression.LZ4)
    log.starts += [log.append(log.new_keys(3000)) + 2000]


def compacted(log: Log, *, gzip: bool = False) -> None:
    """Segments end in empty batches or have nothing else, and batches lack their first or last records."""
    rng = random.Random(2)
    for _ in range(60):
        log.append((rng.randrange(100) for _ in range(rng.randint(1, 4))), gzip=gzip)
    keys = log.new_keys()
    bases = [log.append(keys) for _ in range(4)]
    log.append(keys[:2] + keys[-2:])
    log.append(log.new_keys())
    log.compact()
    log.starts += [bases[0] + 1, bases[-1] + FULL - 1]


def compacted_gzip(log: Log) -> None:
    """Compressed batches lack their first or last records."""
    compacted(log, gzip=True)


def compacted_transactions(log: Log) -> None:
    """Aborted records are gone, and markers are left without their records."""
    rng, producers = random.Random(3), [Producer(log.target) for _ in range(3)]
    for number in range(24):
        log.append((rng.randrange(30) for _ in range(rng.randint(1, FULL))), producers[number % 3])
        marker = log.end(producers[number % 3], commit=rng.random() < 0.5)
    log.append(log.new_keys())
    log.compact()
    log.starts += [marker]


def empty_end(log: Log) -> None:
    """Only empty batches and a marker follow the last record. A restore replaces the marker by an empty batch."""
    producer, keys = Producer(log.target), log.new_keys()
    log.append(log.new_keys())
    log.starts += [log.append(keys)]
    log.append(keys, delete=True)
    log.append(log.new_keys(), producer)
    log.compact()
    log.end(producer, commit=False)
    log.compact()


def empty_stable_end(log: Log) -> None:
    """The last batch before an open transaction is empty."""
    producer = Producer(log.target)
    log.append(log.new_keys())
    log.starts += [log.append(log.new_keys(), producer)]
    log.append(log.new_keys(), Producer(log.target))
    log.end(producer, commit=False)
    log.compact()


def aborted(log: Log) -> None:
    """Transactions overlap and span segments. Abort markers begin segments, and the stable part ends with one."""
    first, second = Producer(log.target), Producer(log.target)
    for commit in (False, False, True, False):
        log.append(log.new_keys(2), first)
        log.append(log.new_keys(2), second)
        log.append(log.new_keys(1))
        inside = log.append(log.new_keys(), first) + 1
        marker = log.end(first, commit=commit)
        log.append(log.new_keys(), second)
        log.end(second, commit=False)
        if len(log.starts) == 1:
            log.starts += [inside, marker]
    log.append(log.new_keys(), first)


def trimmed(log: Log) -> None:
    """The log starts in the middle of a compressed batch, while a transaction is open that is aborted later."""
    producer = Producer(log.target)
    log.append(log.new_keys(), producer)
    start = log.append(log.new_keys(), gzip=True) + 3
    log.append(log.new_keys(), producer)
    log.end(producer, commit=False)
    log.append(log.new_keys())
    log.trim(start)
    log.starts += [start + 1]
