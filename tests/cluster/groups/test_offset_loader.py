"""The last of a thousand commits of an offset wins, in any format."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.groups.offset_loader import OffsetLoader, is_offset_key
from ottla.cluster.groups.offsets import CommittedOffsets
from ottla.cluster.groups.records.classic import GroupMetadataKey
from ottla.cluster.groups.records.group_record import (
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
        one_by_one.replay(*found)  # type: ignore[arg-type]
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
