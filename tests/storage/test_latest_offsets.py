"""LatestOffsets, compared with a dictionary."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.records.batch import parse_header
from ottla.storage.compaction import latest_offsets
from ottla.storage.compaction.latest_offsets import LatestOffsets
from ottla.storage.work_steps import run_steps
from tests.support.record_batches import encode_batch

KEYS = st.none() | st.binary(max_size=2)


def batch_of(keys: list[bytes | None], base_offset: int) -> bytes:
    """Return a batch with one record for each key."""
    return encode_batch([(0, key, b"v", ()) for key in keys], base_offset=base_offset)


@given(st.lists(st.lists(KEYS, min_size=1, max_size=40), min_size=1, max_size=20))
def test_only_the_last_record_of_each_key_is_kept(batches: list[list[bytes | None]]) -> None:
    count = sum(map(len, batches))
    latest, model, offset = LatestOffsets(5, count), dict[bytes | None, int](), 5
    for keys in batches:
        data = batch_of(keys, offset)
        assert run_steps(latest.note(parse_header(data), data))
        model |= {key: offset + index for index, key in enumerate(keys)}
        offset += len(keys)
    assert latest.end_offset == offset == 5 + count
    for key, last in model.items():
        if key is None:
            assert latest.is_superseded(last, None)
        else:
            assert not latest.is_superseded(last, key)
            assert latest.is_superseded(last - 1, key)
    assert not latest.is_superseded(offset, None)
    assert not latest.is_superseded(0, b"never seen")


def test_a_batch_whose_keys_do_not_fit_is_left_for_the_next_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latest_offsets, "KEYS_MAX", 3)
    latest = LatestOffsets(0, 1000)
    first, second = batch_of([b"a", b"b"], 0), batch_of([b"b", b"c"], 2)
    assert run_steps(latest.note(parse_header(first), first))
    assert not run_steps(latest.note(parse_header(second), second))
    assert latest.end_offset == 2
    assert not latest.is_superseded(1, b"b")


def test_a_batch_that_never_fits_does_not_stop_compaction(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latest_offsets, "KEYS_MAX", 3)
    latest = LatestOffsets(0, 1000)
    data = batch_of([b"a", b"b", b"c", b"d"], 0)
    assert run_steps(latest.note(parse_header(data), data))
    assert latest.end_offset == 4
    assert not latest.is_superseded(-1, b"a")
