"""A node records only what it has measured."""

from unittest.mock import Mock

import pytest

from ottla.cluster.console.events.event_recorder import EventRecorder
from ottla.kraft.metadata.soft_state.broker_deaths import Cause


@pytest.mark.parametrize(("cause", "silences"), [(Cause.EXPIRED, [500]), (Cause.RESTARTED, [])])
def test_contact_with_a_new_process_is_not_the_end_of_the_old_one(cause, silences):
    sources = Mock()
    sources.clock.wall_ms.return_value = sources.clock.now_ms.return_value = 900
    sources.driver.node.contact_ms.return_value = 500
    sources.lease.renewed_ms = None
    sources.links.dead = set()
    recorder = EventRecorder(sources)
    recorder._note_leadership(Mock(now_ms=100))
    recorder._note_fencing(2, cause.value)
    assert [event.time_ms for event in recorder.buffer.events_by_time(["silence"])] == silences
