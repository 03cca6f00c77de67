"""`ottla kafka-dump-log`: what Kafka's DumpLogSegments 4.3.1 prints for the same bytes."""

import random
from pathlib import Path
from uuid import UUID

import pytest
from typer.testing import CliRunner

from ottla.cli.kafka.group_json import key_and_value
from ottla.cli.main.program import app
from ottla.cluster.groups.records.classic import GroupMetadataKey, GroupMetadataValue, MemberMetadata
from ottla.cluster.groups.records.group_record import OffsetCommitKey, OffsetCommitValue, encode_key, encode_value
from ottla.cluster.transactions.core.records import TransactionMetadata, TransactionRecord, TransactionState
from ottla.kraft.metadata.records import Topic, encode
from ottla.kraft.raft.messages import EntryKind
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder
from ottla.records.transactions import Marker, ProducerIdAndEpoch
from ottla.storage.indexes.offset_index import OffsetIndex
from ottla.wire.consumer_protocol import VERSION, ConsumerProtocolSubscription, write
from tests.storage.batches import NOW_MS

BATCH = (
    "baseOffset: 1 lastOffset: 3 count: 3 baseSequence: 5 lastSequence: 7 producerId: 7 producerEpoch: 1 "
    "partitionLeaderEpoch: 3 isTransactional: false isControl: false deleteHorizonMs: OptionalLong.empty position: 73 "
    "CreateTime: 1700000000005 size: 98 magic: 2 compresscodec: none crc: 3196280302 isvalid: true"
)
RECORDS = [
    "| offset: 1 CreateTime: 1700000000000 keySize: 1 valueSize: 2 sequence: 5 headerKeys: [h,i] key: k payload: v1",
    "| offset: 2 CreateTime: 1700000000005 keySize: 0 valueSize: -1 sequence: 6 headerKeys: [] key: ",
    "| offset: 3 CreateTime: 1700000000001 keySize: 3 valueSize: 3 sequence: 7 headerKeys: [] key: é",
    " payload: \ufffd\0z",
]


def segment() -> bytes:
    one, three, packed = BatchBuilder(), BatchBuilder(), BatchBuilder()
    one.append(NOW_MS, None, b"hello")
    three.append(NOW_MS, b"k", b"v1", [("h", b"x"), ("i", None)])
    three.append(NOW_MS + 5, b"", None)
    three.append(NOW_MS + 1, "é\n".encode(), b"\xff\0z")
    packed.append(NOW_MS, None, b"w" * 30)
    return (
        one.build(leader_epoch=3)
        + three.build(base_offset=1, leader_epoch=3, producer_id=7, producer_epoch=1, base_sequence=5)
        + packed.build(base_offset=5, leader_epoch=3, compression=Compression.ZSTD)
    )


def dumped(path: Path, *options: str) -> list[str]:
    done = CliRunner().invoke(app, ["kafka-dump-log", "--files", str(path), *options])
    assert done.exit_code == 0, done.output
    return done.stdout.replace(str(path), "FILE").split("\n")[:-1]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A segment with the name that a node gives it."""
    made = tmp_path / "00000000000000000000-00000000-0000-reset.log"
    made.write_bytes(segment())
    return made


def test_batches_are_shown_and_records_when_asked_for(path: Path) -> None:
    batches = dumped(path)
    assert batches[:2] == ["Dumping FILE", "Log starting offset: 0"]
    assert len(batches) == 5
    assert batches[3] == BATCH
    assert "compresscodec: zstd" in batches[4]
    everything = dumped(path, "--print-data-log")
    assert everything[4:9] == [BATCH, *RECORDS]
    assert everything[-2:] == ["Non-consecutive offsets in FILE", "  3 is followed by 5"]
    plain = dumped(path, "--print-data-log", "--skip-record-metadata")
    assert plain[5] == "| key: k payload: v1"
    assert dumped(path, "--max-bytes", "171")[2:] == batches[2:4]


def test_damaged_or_truncated_data_is_reported(path: Path) -> None:
    data = bytearray(segment())
    data[72] ^= 1
    path.write_bytes(data[:-9])
    found = dumped(path)
    assert found[2].endswith("isvalid: false")
    assert found[3] == BATCH
    assert found[4] == f"Found {len(data) - 9 - 171} invalid bytes at the end of {path.name}"


def test_the_metadata_log_is_shown_in_words(tmp_path: Path) -> None:
    """The dump shows the type and the contents of each metadata record."""
    made = BatchBuilder()
    topic = Topic(name="orders", topic_id=UUID(int=7))
    made.append(0, None, bytes((EntryKind.COMMAND,)) + encode([topic]))
    made.append(0, None, bytes((EntryKind.NOOP,)))
    path = tmp_path / "00000000000000000000-00000000-0000-reset.log"
    path.write_bytes(made.build())
    found = dumped(path, "--cluster-metadata-decoder", "--skip-record-metadata")
    assert found[3:] == [
        (
            '| payload: {"type":"COMMAND","data":[{"type":"Topic","name":"orders",'
            '"topic_id":"00000000-0000-0000-0000-000000000007"}]}'
        ),
        '| payload: {"type":"NOOP","data":null}',
    ]


def test_an_index_is_checked_against_its_log(path: Path) -> None:
    index = OffsetIndex(0)
    index.append(1, 73)
    index.append(4, 171)
    file = path.with_suffix(".index")
    file.write_bytes(index.encode())
    wrong = ["Mismatches in :FILE", "  Index offset: 4, log offset: 5"]
    assert dumped(file)[1:] == ["offset: 1 position: 73", "offset: 4 position: 171", *wrong]
    assert dumped(file, "--verify-index-only")[1:] == wrong
    assert dumped(file, "--index-sanity-check")[1:] == ["FILE passed sanity check."]


def test_other_files_are_refused_by_name(tmp_path: Path) -> None:
    other = tmp_path / "notes.log"
    other.touch()
    done = CliRunner().invoke(app, ["kafka-dump-log", "--files", str(other)])
    assert done.exit_code == 1
    assert "does not begin with an offset of 20 digits" in done.stderr


def test_group_records_are_shown_decoded() -> None:
    position = OffsetCommitKey(group="g", topic="t", partition=0)
    value = OffsetCommitValue(offset=3, metadata="note", commit_timestamp=NOW_MS)
    assert key_and_value(encode_key(position), encode_value(value)) == (
        '{"type":"1","data":{"group":"g","topic":"t","partition":0}}',
        '{"version":"4","data":{"offset":3,"leaderEpoch":-1,"metadata":"note","commitTimestamp":1700000000000}}',
    )
    assert key_and_value(encode_key(position), None) == (
        '{"type":"1","data":{"group":"g","topic":"t","partition":0}}',
        "null",
    )
    subscription = write(ConsumerProtocolSubscription(topics=("t",)), VERSION)
    member = MemberMetadata(
        member_id=str(UUID(int=random.Random(1).getrandbits(128))), subscription=subscription, assignment=b"\xff"
    )
    group = GroupMetadataValue(protocol_type="consumer", generation=1, members=(member,))
    found = key_and_value(encode_key(GroupMetadataKey(group="g")), encode_value(group))
    assert '"subscription":{"topics":["t"],"userData":null,"ownedPartitions":[]' in found[1]
    assert '"assignment":"/w=="' in found[1]


@pytest.mark.parametrize("option", ["--print-data-log", "--offsets-decoder"])
@pytest.mark.parametrize("outcome", ["COMMIT", "ABORT"])
def test_a_marker_shows_its_outcome_instead_of_key_and_value(tmp_path: Path, outcome: str, option: str) -> None:
    path = tmp_path / f"{0:020}.log"
    path.write_bytes(Marker(ProducerIdAndEpoch(7, 1), outcome == "COMMIT", 4).batch(NOW_MS))
    dumped = CliRunner().invoke(app, ["kafka-dump-log", "--files", str(path), option]).stdout
    assert dumped.endswith(f"sequence: -1 headerKeys: [] endTxnMarker: {outcome} coordinatorEpoch: 4\n")


def test_the_state_of_a_transactional_id_and_its_deletion(tmp_path: Path) -> None:
    metadata = TransactionMetadata(ProducerIdAndEpoch(7, 1), 1000, TransactionState.ONGOING, (("fruit", 2),), 5, 6)
    builder, path = BatchBuilder(), tmp_path / f"{0:020}.log"
    for state in (metadata, None):
        builder.append(NOW_MS, *TransactionRecord("shop", state).encoded())
    path.write_bytes(builder.build())
    ongoing, deleted = dumped(path, "--transaction-log-decoder", "--skip-record-metadata")[-2:]
    assert '"transactionStatus":1,"transactionPartitions":[{"topic":"fruit","partitionIds":[2]}]' in ongoing
    assert deleted == '| key: {"type":"0","data":{"transactionalId":"shop"}} payload: null'
