"""Every transition of a hosted consumer, and what each phase means for its stream."""

from typing import get_args

import pytest

from ottla.cluster.messaging.consumers.consumer_state import ConsumerEvent, ConsumerPhase, ConsumerState
from ottla.errors import OttlaError

TABLE = """
phase             | drain    | half-close        | leave             | end    | holds
open              | draining | read-only         | leaving           | failed |
draining          |          |                   | leaving           | failed | ends_when_settled
read-only         |          |                   | leaving-read-only | failed | is_read_only
leaving           |          | leaving-read-only |                   | ended  | is_leaving
leaving-read-only |          |                   |                   | ended  | is_leaving is_read_only
ended             |          |                   |                   |        | is_leaving has_ended
failed            |          |                   |                   |        | has_ended
"""
"""An empty cell means that the event changes nothing."""
HEAD, *BODY = ([cell.strip() for cell in line.split("|")] for line in TABLE.strip().splitlines())
ROWS = {row[0]: dict(zip(HEAD, row, strict=True)) for row in BODY}
PROPERTIES = ("ends_when_settled", "is_leaving", "is_read_only", "has_ended")


def state_in(phase: ConsumerPhase) -> ConsumerState:
    state = ConsumerState()
    state.phase = phase
    return state


@pytest.mark.parametrize("phase", get_args(ConsumerPhase))
def test_a_phase_behaves_as_its_row_says(phase: ConsumerPhase) -> None:
    assert [name for name in PROPERTIES if getattr(state_in(phase), name)] == ROWS[phase]["holds"].split()
    for event in get_args(ConsumerEvent):
        state = state_in(phase)
        state.apply_event(event)
        assert state.phase == (ROWS[phase][event] or phase), event


def test_the_first_error_ends_the_stream() -> None:
    state, first = ConsumerState(), OttlaError("first")
    state.fail(first)
    state.fail(OttlaError("second"))
    assert (state.phase, state.error) == ("open", first)


def test_a_deferred_error_waits_for_the_records_in_flight() -> None:
    state = ConsumerState()
    state.deferred_error = OttlaError("too large")
    assert (state.error, state.ends_when_settled) == (None, True)
