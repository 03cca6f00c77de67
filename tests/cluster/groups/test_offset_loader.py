"""The last of a thousand commits of an offset wins, in any format."""

import struct
from uuid import UUID

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ottla.cluster.groups.offset_loader import OffsetLoader, is_offset_key
from ottla.cluster.groups.offsets import CommittedOffsets
from ottla.cluster.groups.records.classic import GroupMetadataKey
from ottla.cluster.groups.records.group_record import (
    GroupRecord,
    OffsetCommitKey,
    OffsetCommitValue,
    decode_record,
    encode_key,
    encode_value,
)

KEYS = st.builds(
    OffsetCommitKey,
    group=st.sampled_from(["g", "gruppe-ü", ""]),
    topic=st.sampled_from(["t", "u" * 249]),
    partition=st.integers(0, 2),
)
VALUES = st.none() | st.builds(
    OffsetCommitValue,
    offset=st.integers(-1, 2**63 - 1),
    leader_epoch=st.integers(-1, 2**31 - 1),
    metadata=st.text(max_size=5) | st.just("m" * 200),
    topic_id=st.none() | st.uuids(),
    commit_timestamp=st.integers(0, 2**62),
    expire_timestamp=st.sampled_from([-1, -1, 5]),
)


@given(st.lists(st.tuples(KEYS, VALUES), max_size=40))
def test_loading_gives_the_same_offsets_as_replaying_each_record(
    records: list[tuple[OffsetCommitKey, OffsetCommitValue | None]],
) -> None:
    kept, one_by_one, loaded = OffsetLoader(), CommittedOffsets(), CommittedOffsets()
    for key, value in records:
        data = encode_key(key), encode_value(value)
        kept.load_record(*data)
        found = decode_record(*data)
        assert found is not None
        one_by_one.replay(*found)
    assert list(kept.replay(loaded)) == []
    assert loaded._groups == one_by_one._groups


def test_the_last_commit_of_an_offset_counts() -> None:
    """G2, KAFKA-5600."""
    loader, loaded = OffsetLoader(), CommittedOffsets()
    for offset in (5, 9, 7):
        value = OffsetCommitValue(offset=offset, leader_epoch=0, metadata="", commit_timestamp=0)
        loader.load_record(encode_key(OffsetCommitKey(group="g", topic="t", partition=0)), encode_value(value))
    list(loader.replay(loaded))
    assert [each.offset for each in loaded.of("g").values()] == [7]


def test_a_group_key_is_not_an_offset_key() -> None:
    assert is_offset_key(encode_key(OffsetCommitKey(group="g")))
    assert not is_offset_key(encode_key(GroupMetadataKey(group="g")))


def test_an_expiry_time_is_stored_in_the_version_that_kafka_reads() -> None:
    key, topic_id = OffsetCommitKey(group="g", topic="t"), UUID(int=9)
    value = OffsetCommitValue(offset=7, metadata="m", commit_timestamp=3, expire_timestamp=5)
    version_1 = struct.pack(">hqh1sqq", 1, 7, 1, b"m", 3, 5)
    assert decode_record(encode_key(key), version_1) == GroupRecord(key, value)
    stored = replace(value, topic_id=topic_id)
    assert encode_value(stored) == version_1 + topic_id.bytes
    assert decode_record(encode_key(key), encode_value(stored)) == GroupRecord(key, stored)
