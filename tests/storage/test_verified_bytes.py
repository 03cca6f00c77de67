"""VerifiedBytes, compared with a set of positions."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from ottla.storage import verified_bytes
from ottla.storage.verified_bytes import VerifiedBytes

START = 60
RANGES = st.lists(st.tuples(st.integers(0, 70), st.integers(1, 20)), max_size=30)


@given(RANGES)
@example([(0, 20), (20, 20), (40, 20)])
def test_only_added_ranges_count_as_verified(added: list[tuple[int, int]]) -> None:
    verified, model = VerifiedBytes(START), set(range(START, 200))
    for begin, size in added:
        verified.add(begin, begin + size)
        model |= set(range(begin, begin + size))
        for position in range(90):
            known = next(n for n in range(201) if position + n not in model)
            assert min(verified.after(position), 200 - position) == known


@given(RANGES)
def test_excess_ranges_are_forgotten(added: list[tuple[int, int]]) -> None:
    model = set(range(START, 200))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(verified_bytes, "RANGES_MAX", 2)
        verified = VerifiedBytes(START)
        for begin, size in added:
            verified.add(begin, begin + size)
            model |= set(range(begin, begin + size))
        assert all(n in model for at in range(90) for n in range(at, at + min(9, verified.after(at))))
        assert verified.after(START) > 2**40
