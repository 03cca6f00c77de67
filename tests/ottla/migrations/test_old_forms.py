"""Each old form is converted, and today's forms pass unchanged. `tests/integration/formats` has whole clusters."""

from uuid import UUID

import msgspec
import pytest

from ottla import App, DeadLetter, Retry
from ottla.cluster.groups.offsets import CommittedOffsets
from ottla.cluster.groups.records.group_record import GroupRecord, OffsetCommitKey, OffsetCommitValue
from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.object_storage.backups.catalog import decode_restore_point
from ottla.cluster.object_storage.chains.object_format import decode_manifest, digest
from ottla.cluster.object_storage.keys import ObjectName, RestorePoint
from ottla.kraft.metadata import records
from ottla.kraft.metadata.errors import UnreadableMetadataError
from ottla.kraft.metadata.remote_log import ManifestEntry, RemoteLog, RemoteState
from ottla.migrations.commits import with_repeated_offset
from ottla.migrations.data_directory import id_file
from ottla.migrations.lowest_level import older_nodes_obstacle, with_directory_id
from ottla.records.record import Record
from ottla.retries.core import finished_offsets, retry_log_records
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType
from ottla.testing import TestApp

DIGEST = "0123456789abcdef"
TOPIC_ID = UUID(int=7)


def entry(base_offset, end_offset):
    return ManifestEntry("", base_offset, end_offset, 0, 10, 0, 0, end_offset)


def old_batch(level, **log):
    chains = [["url", "a", entry(0, 5), entry(0, 10), 2, 111], ["url", "b", entry(8, 12), entry(8, 20), 3, 222]]
    record = {"kind": "remote_log", "topic_id": TOPIC_ID, "partition": 0, "log": {"chains": chains, **log}}
    return msgspec.msgpack.encode((level, [records.ClusterId(cluster_id="c"), record]))


def test_an_offset_of_overlapping_chains_belongs_to_the_first():
    other, record = records.decode(old_batch(3, start_offset=2, version=4, last_epoch=1, is_downloading=True))
    assert other == records.ClusterId(cluster_id="c")
    assert [(chain.folder, chain.offsets, chain.created_ms) for chain in record.log.chains] == [
        ("a", range(10), 111),
        ("b", range(10, 20), 222),
    ]
    assert record.log == RemoteLog(start_offset=2, chains=record.log.chains, version=4, state=RemoteState.DOWNLOADING)


def test_old_chains_at_a_later_level_are_damage():
    with pytest.raises(UnreadableMetadataError):
        records.decode(old_batch(4))


@pytest.mark.parametrize("name", [f"0-5-1-90-{DIGEST}", f"0-5-1-90-300-0-{DIGEST}", f"5-9-1-90-300-{DIGEST}-{DIGEST}"])
def test_an_object_keeps_its_name(name):
    parsed = ObjectName.parse(f"logs/c/t/0/r/{name}")
    assert (str(parsed), parsed.leader_epoch, parsed.manifest_bytes, parsed.digest) == (name, 1, 90, DIGEST)


def test_the_manifest_of_an_object_with_a_short_name_has_no_nonce():
    manifest = b"\x01" + msgspec.msgpack.encode([entry(0, 5)])
    name = f"0-5-1-{len(manifest)}-{digest(manifest)}"
    (decoded,) = decode_manifest(memoryview(manifest), ObjectName.parse(name), "the object")
    assert (decoded.name, decoded.offsets) == (name, range(5))


@pytest.mark.parametrize(("name", "sequence"), [(f"1700-2-3-400-{DIGEST}", 0), (f"9-1700-2-3-400-0-{DIGEST}", 9)])
def test_a_restore_point_keeps_its_key(name, sequence):
    point = RestorePoint.parse(f"restore-points/c/{name}")
    assert point == RestorePoint("c", sequence, 1700, 2, 3, 400, 0, DIGEST)
    assert point.key == f"restore-points/c/{name}"


def test_a_restore_point_without_a_sequence_has_only_its_url_its_settings_and_a_snapshot():
    snapshot = records.encode([records.Topic(name="orders", topic_id=TOPIC_ID)], 3)
    data = b"\x01" + msgspec.msgpack.encode(("url", {"log.retention.ms": "5"}, snapshot))
    point = RestorePoint.parse(f"restore-points/c/1700-1-0-0-{digest(data)}")
    saved = decode_restore_point(memoryview(data), "url", point)
    assert (list(saved.image.topics_by_name), saved.static, saved.incomplete) == (
        ["orders"],
        {"log.retention.ms": "5"},
        (),
    )


def test_a_handlers_commit_without_its_offset_is_no_reset():
    old = "ottla1:AS0=;retries=5,due_ms=1,outage=0"
    assert not finished_offsets.is_reset(2, old)
    assert finished_offsets.decode(2, old) == [(3, 48)]


@pytest.mark.parametrize("metadata", ["", "by billing", "ottla1:7:", "ottla1:7:AS0=;retries=5"])
def test_other_commits_keep_their_metadata(metadata):
    assert with_repeated_offset(2, metadata) == metadata


@pytest.mark.parametrize(
    ("files", "chosen"),
    [([], "directory.id"), (["folder.id"], "folder.id"), (["directory.id", "folder.id"], "directory.id")],
)
def test_the_first_id_file_counts_until_a_later_release_has_written_its_own(files, chosen):
    assert id_file("directory.id", files) == chosen


def test_a_node_from_before_versions_counts_as_an_older_one_that_answers():
    old = {"node_id": 2, "folder": b"id", "cluster_id": "c", "is_new": False, "voters": [1, 2]}
    answer = msgspec.msgpack.decode(with_directory_id(msgspec.msgpack.encode(old)), type=NodeIntroduction)
    assert answer.directory_id == b"id"
    assert "node 2 runs a release before" in older_nodes_obstacle({2: answer})


def test_a_parked_record_waits_in_the_retry_log_with_its_own_headers():
    fields = {
        "kind": "parked",
        "claim": 0,
        "offset": 4,
        "letter": 2,
        "attempts": 3,
        "due_ms": 9,
        "how": "m",
        "source": "",
    }
    own = (("ottla-parking-kind", b"the producer's"), ("shop", None))
    copy = Record(1, 5, b"key", b"value", (*((f"ottla-parking-{k}", str(v).encode()) for k, v in fields.items()), *own))
    mark = RetryLogRecord(RetryRecordType.IN_RETRY_LOG, 0, 4, 2, 3, 9, "m")
    assert retry_log_records.read(copy.headers) == mark
    assert retry_log_records.original(copy).headers == own
    todays = copy._replace(headers=(*mark.headers(), *own))
    assert (retry_log_records.read(todays.headers), retry_log_records.original(todays).headers) == (mark, own)


@pytest.mark.parametrize(
    ("topic_id", "deleted", "stays"), [(TOPIC_ID, (), True), (TOPIC_ID, ("t",), False), (None, (), False)]
)
def test_an_offset_without_a_topic_id_survives_an_open_transaction_unless_its_topic_is_gone(topic_id, deleted, stays):
    offsets, key = CommittedOffsets(), OffsetCommitKey(group="g", topic="t", partition=0)
    value = OffsetCommitValue(offset=1, leader_epoch=-1, metadata="", commit_timestamp=0)
    offsets.replay(key, value)
    offsets.replay_pending(5, GroupRecord(key, value))
    tombstones = [record for step in offsets.match_topics(lambda _: topic_id, deleted) for record in step.records]
    assert tombstones == ([] if stays else [GroupRecord(key, None)])


@pytest.mark.parametrize("is_early", [True, False])
def test_a_commit_without_metadata_opens_closed_keys_unless_an_early_release_has_made_it(is_early, monkeypatch):
    app, handled = App("shop"), []

    @app.listen("orders", retry=Retry(after_exhaustion="follow"))
    async def handle(value: str) -> None:
        if value == "bad":
            raise DeadLetter("no such customer")
        handled.append(value)

    headers = RetryLogRecord.headers
    if is_early:
        monkeypatch.setattr(RetryLogRecord, "headers", lambda mark: headers(mark._replace(group="")))
    monkeypatch.setattr(finished_offsets, "_prefix", lambda _: "")
    with TestApp(app) as test:
        test.send("orders", [("ann", "bad")])
        test.settle()
        test.run(app.stop())
        monkeypatch.undo()
        test.run(app.serve(test._cluster))
        test.send("orders", [("ann", "later"), ("bob", "other")])
        test.advance("1m")
    assert sorted(handled) == (["other"] if is_early else ["later", "other"])
