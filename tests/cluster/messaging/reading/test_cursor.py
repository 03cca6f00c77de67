"""A cursor survives its text form, and no other text is taken for one."""

from dataclasses import replace
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.messaging.reading.cursor import (
    CURSOR_BYTES_MAX,
    KEYS_MAX,
    PARTITIONS_MAX,
    Coverage,
    Cursor,
    Position,
    parse_cursor,
)
from ottla.common import formats
from ottla.kraft.metadata.errors import InvalidRequestError

SMALL = Cursor(UUID(int=7), True, {0: Position(5, 1), 1: Position(0)})
NARROW = Cursor(UUID(int=7), False, {1: Position(5, 1)}, Coverage(began_with_tail=True).narrowed_to(frozenset([b"a"])))


def test_the_largest_cursor_fits() -> None:
    positions = {2**24 - 1 - index: Position(2**63 - 1, 2**31 - 1) for index in range(PARTITIONS_MAX)}
    cursor = Cursor(UUID(int=7), False, positions, Coverage(frozenset(range(2**32 - KEYS_MAX, 2**32)), True), 2**63 - 1)
    assert len(cursor.to_text()) <= CURSOR_BYTES_MAX
    assert parse_cursor(cursor.to_text()) == cursor


def test_cursors_that_clients_have_stored_stay_readable() -> None:
    text = "AQEAAAAAAAAAAAAAAAAAAAAHAAAAAAAAAAAAAAUAAAABAAABAAAAAAAAAAD_____CDh28w"
    assert (parse_cursor(text), SMALL.to_text()) == (SMALL, text)
    assert parse_cursor("AgAAAAAAAAAAAAAAAAAAAAAHAQHot75DAAABAAAAAAAAAAUAAAAB4YWOXA") == NARROW
    assert parse_cursor("AwAAAAAAAAAAAAAAAAAAAAAHAAAAAAAAAAkBAei3vkMAAAEAAAAAAAAABQAAAAHcpw5M") == replace(
        NARROW, synced_ms=9
    )


def test_a_cursor_that_was_cut_short_is_refused() -> None:
    text = SMALL.to_text()
    for length in range(len(text)):
        with pytest.raises(InvalidRequestError, match="is not a cursor"):
            parse_cursor(text[:length])


@given(st.text())
def test_other_text_is_refused(text: str) -> None:
    with pytest.raises(InvalidRequestError):
        parse_cursor(text)


@pytest.mark.parametrize("positions", [{}, {0: Position(-1)}, {0: Position(0, -2)}])
def test_made_up_positions_are_refused(positions: dict[int, Position]) -> None:
    with pytest.raises(InvalidRequestError):
        parse_cursor(Cursor(UUID(int=7), True, positions).to_text())


def test_a_newer_version_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(formats.CURSOR, "levels", (1,))
    with pytest.raises(InvalidRequestError, match="has version 2"):
        parse_cursor(NARROW.to_text())
