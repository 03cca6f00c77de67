"""Limits on the due times that clients request."""

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from ottla.cluster.listeners.grpc.handlers.messaging.publish import due_of
from ottla.cluster.messaging.delays.due_time import MAX_DELAY_MS, DueTime
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

NOW_MS = 1_700_000_000_000


def due(**when: object) -> DueTime | None:
    return due_of(pb.PublishRequest(**when), NOW_MS)


def at(ms: int, nanos: int = 0) -> Timestamp:
    return Timestamp(seconds=ms // 1000, nanos=ms % 1000 * 1_000_000 + nanos)


def test_a_time_or_a_delay_sets_the_due_time() -> None:
    assert due() is None
    assert due(delay_ms=1) == (NOW_MS + 1, 1)
    assert due(deliver_at=at(NOW_MS + 7)) == (NOW_MS + 7, None)


def test_a_record_is_never_due_early() -> None:
    """Not even by a fraction of a millisecond."""
    assert due(deliver_at=at(NOW_MS + 7, nanos=1)) == (NOW_MS + 8, None)


@pytest.mark.parametrize("past_ms", [NOW_MS, NOW_MS - 1, 0, -(10**14)])
def test_a_past_time_is_due_at_once(past_ms: int) -> None:
    assert due(deliver_at=at(past_ms)) is None


@pytest.mark.parametrize(
    ("when", "reason"),
    [
        ({"delay_ms": 1, "deliver_at": at(NOW_MS)}, "use only one"),
        ({"delay_ms": -1}, "leave it out"),
        ({"deliver_at": at(NOW_MS + MAX_DELAY_MS + 1)}, "366 days at most"),
        ({"deliver_at": Timestamp(seconds=2**63 - 1)}, "366 days at most"),
        ({"deliver_at": Timestamp(seconds=1, nanos=-1)}, "nanos"),
        ({"deliver_at": Timestamp(seconds=1, nanos=10**9)}, "nanos"),
    ],
)
def test_an_invalid_due_time_is_rejected(when: dict[str, object], reason: str) -> None:
    with pytest.raises(InvalidRequestError, match=reason):
        due(**when)
