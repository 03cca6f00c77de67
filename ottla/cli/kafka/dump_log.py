"""`ottla kafka-dump-log`: prints the contents of a partition's files. Needs no node."""

import argparse
import mmap
import sys
from collections.abc import Iterator
from pathlib import Path

import typer

from ottla.cli.kafka import transaction_json
from ottla.cli.kafka.group_json import key_and_value
from ottla.cli.kafka.metadata_json import entry, has_secrets
from ottla.cli.kafka.options import IGNORED, Parser, simple_class_name
from ottla.cli.terminal import write_data
from ottla.errors import OttlaError
from ottla.records.batch import HEADER_BYTES, BatchHeader, iter_headers, validate_batch
from ottla.records.compression import codec, decompress
from ottla.records.record import Record, decode_records
from ottla.records.transactions import Marker, marker_at
from ottla.storage import segment_name
from ottla.storage.indexes.offset_index import OffsetIndex
from ottla.storage.indexes.time_index import TimeIndex

ABOUT = "Print the contents of a partition's files. Needs no node."
NO_LIMIT = 2**31 - 1
BASE_DIGITS = 20
"""The length of the first offset, with which segment names begin in Kafka and Ottla."""
DECODERS = ("StringDecoder",)


class NotASegmentError(OttlaError):
    """The file is not a partition's segment."""


def kafka_dump_log(context: typer.Context) -> None:
    """Print the contents of a partition's files."""
    parser = Parser("ottla kafka-dump-log", description=ABOUT, allow_abbrev=False)
    parser.add_argument("--files", required=True, metavar="FILE,FILE", help=".log, .index, .timeindex")
    parser.add_argument("--print-data-log", action="store_true", help="Also print keys and values.")
    parser.add_argument("--deep-iteration", action="store_true", help="Print each record, not only batches.")
    parser.add_argument("--skip-record-metadata", action="store_true")
    parser.add_argument("--offsets-decoder", action="store_true", help="For __consumer_offsets.")
    parser.add_argument("--transaction-log-decoder", action="store_true", help="For __transaction_state.")
    parser.add_argument("--cluster-metadata-decoder", action="store_true", help="For __cluster_metadata.")
    parser.add_argument("--max-bytes", type=int, default=NO_LIMIT, help="Of each .log file.")
    parser.add_argument("--index-sanity-check", action="store_true")
    parser.add_argument("--verify-index-only", action="store_true")
    for side in ("key", "value"):
        parser.add_argument(f"--{side}-decoder-class", default=DECODERS[0])
    parser.add_argument("--max-message-size", type=int, help=IGNORED)
    args = parser.parse_args(context.args)
    for side in ("key", "value"):
        given = getattr(args, f"{side}_decoder_class")
        simple_class_name(parser, f"--{side}-decoder-class", given, DECODERS)
    _dump(args)


def _dump(args: argparse.Namespace) -> None:
    dump = Dump(args)
    for name in args.files.split(","):
        path = Path(name.strip())
        print(f"Dumping {path}")
        if path.suffix == ".log" or path.name.endswith(".log.new"):
            dump.log(path)
        elif path.suffix == ".index":
            dump.index(path)
        elif path.suffix == ".timeindex":
            dump.time_index(path)
        else:
            print(f"Ignoring unknown file {path}")
    dump.print_gaps()
    sys.stdout.flush()


class Dump:
    """Prints files one by one. Gaps between offsets are reported at the end, as in Kafka."""

    def __init__(self, args: argparse.Namespace) -> None:
        self._args = args
        decoders = args.offsets_decoder, args.transaction_log_decoder, args.cluster_metadata_decoder
        self._with_data = args.print_data_log or any(decoders)
        self._deep = args.deep_iteration or self._with_data
        self._gaps: dict[Path, list[tuple[int, int]]] = {}

    def log(self, path: Path) -> None:
        """Print a segment. Raises OSError, or ValueError for a name without an offset."""
        print(f"Log starting offset: {_base(path)}")
        data = _mapped(path)[: self._args.max_bytes]
        valid, last = 0, -1
        for position, header in _batches(data):
            batch = data[position : position + header.size]
            print(_batch(position, header, is_valid=_is_valid(batch)))
            valid = position + header.size
            if self._deep:
                last = self._records(path, header, batch, last)
        if valid < len(data) and self._args.max_bytes == NO_LIMIT:
            print(f"Found {len(data) - valid} invalid bytes at the end of {path.name}")

    def _records(self, path: Path, header: BatchHeader, batch: memoryview, last: int) -> int:
        try:
            unpacked = decompress(codec(header.compression), batch[HEADER_BYTES:])
            for record in decode_records(header, unpacked):
                if record.offset != last + 1:
                    self._gaps.setdefault(path, []).append((last, record.offset))
                last = record.offset
                write_data(f"|{self._record(header, record, marker_at(batch, 0, header))}\n")
        except OttlaError as error:
            print(f"| the records cannot be read: {error}")
        return last

    def _record(self, header: BatchHeader, record: Record, marker: Marker | None) -> str:
        details = ""
        if not self._args.skip_record_metadata:
            sequence = -1
            if header.base_sequence >= 0:
                sequence = header.base_sequence + record.offset - header.base_offset & 0x7FFFFFFF
            details = (
                f" offset: {record.offset} {_stamp(header)}: {record.timestamp_ms} keySize: {_size(record.key)} "
                f"valueSize: {_size(record.value)} sequence: {sequence} "
                f"headerKeys: [{','.join(key for key, _ in record.headers)}]"
            )
            if marker is not None:
                outcome = "COMMIT" if marker.commit else "ABORT"
                details += f" endTxnMarker: {outcome} coordinatorEpoch: {marker.coordinator_epoch}"
        if not self._with_data or marker is not None:
            return details
        key, value = _text(record.key), _text(record.value)
        if self._args.offsets_decoder and record.key is not None:
            key, value = key_and_value(record.key, record.value) or (key, value)
        if self._args.transaction_log_decoder and record.key is not None:
            key, value = transaction_json.key_and_value(record.key, record.value)
        if record.value and (self._args.cluster_metadata_decoder or has_secrets(record.value)):
            value = entry(record.value)
        details += "" if key is None else f" key: {key}"
        return details + ("" if value is None else f" payload: {value}")

    def index(self, path: Path) -> None:
        """Print an offset index. Raises OSError, UnreadableFileError."""
        log = _mapped(path.with_suffix(".log"))
        index = OffsetIndex.decode(_base(path), path.read_bytes(), len(log))
        if self._args.index_sanity_check:
            print(f"{path} passed sanity check.")
            return
        wrong = []
        for number in range(len(index)):
            offset, position = index.entry(number)
            if not self._args.verify_index_only:
                print(f"offset: {offset} position: {position}")
            there = next((header.base_offset for _, header in _batches(log[position:])), -1)
            if there != offset:
                wrong.append(f"  Index offset: {offset}, log offset: {there}")
        if wrong:
            print("\n".join([f"Mismatches in :{path}", *wrong]))

    def time_index(self, path: Path) -> None:
        """Print a time index. Raises OSError, UnreadableFileError."""
        index = TimeIndex.decode(_base(path), path.read_bytes())
        if self._args.index_sanity_check:
            print(f"{path} passed sanity check.")
        elif not self._args.verify_index_only:
            for number in range(len(index)):
                timestamp, offset = index.entry(number)
                print(f"timestamp: {timestamp} offset: {offset}")

    def print_gaps(self) -> None:
        """Report gaps between offsets, which compaction leaves."""
        for path, pairs in self._gaps.items():
            print(f"Non-consecutive offsets in {path}")
            for before, after in pairs:
                print(f"  {before} is followed by {after}")


def _mapped(path: Path) -> memoryview:
    """Map a file into memory, because a segment may be larger than the memory. Raises OSError."""
    name = segment_name.parse(path.name)
    with path.open("rb") as file:
        if not path.stat().st_size:
            return memoryview(b"")
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))[name.skipped_bytes if name else 0 :]


def _base(path: Path) -> int:
    digits = path.name[:BASE_DIGITS]
    if not (digits.isdecimal() and len(digits) == BASE_DIGITS):
        raise NotASegmentError(
            f"{path} is not a segment: its name does not begin with an offset of {BASE_DIGITS} digits"
        )
    return int(digits)


def _batches(data: memoryview) -> Iterator[tuple[int, BatchHeader]]:
    """Yield batches up to the first invalid one."""
    try:
        yield from iter_headers(data)
    except OttlaError:
        return


def _is_valid(batch: memoryview) -> bool:
    try:
        validate_batch(batch)
    except OttlaError:
        return False
    return True


def _batch(position: int, header: BatchHeader, *, is_valid: bool) -> str:
    base, last = header.base_sequence, header.base_sequence
    if base >= 0:
        last = base + header.last_offset_delta & 0x7FFFFFFF
    horizon = f"[{header.base_timestamp}]" if header.has_delete_horizon else ".empty"
    return (
        f"baseOffset: {header.base_offset} lastOffset: {header.last_offset} count: {header.records_count} "
        f"baseSequence: {base} lastSequence: {last} producerId: {header.producer_id} "
        f"producerEpoch: {header.producer_epoch} partitionLeaderEpoch: {header.partition_leader_epoch} "
        f"isTransactional: {_java(header.is_transactional)} isControl: {_java(header.is_control)} "
        f"deleteHorizonMs: OptionalLong{horizon} position: {position} {_stamp(header)}: {header.max_timestamp} "
        f"size: {header.size} magic: {header.magic} compresscodec: {codec(header.compression).name.lower()} "
        f"crc: {header.crc} isvalid: {_java(is_valid)}"
    )


def _java(value: bool) -> str:
    return str(value).lower()


def _stamp(header: BatchHeader) -> str:
    return "LogAppendTime" if header.is_log_append_time else "CreateTime"


def _size(data: bytes | None) -> int:
    return -1 if data is None else len(data)


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode(errors="replace")
