"""The pacing of a connection's fetch responses."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.listeners.kafka.fetch_pace import CREDIT_S, FetchPace, is_librdkafka
from ottla.cluster.listeners.kafka.request import ClientSoftware

RATE = 1_000_000


@pytest.mark.parametrize(
    ("name", "version", "found"),
    [
        ("librdkafka", "2.16.0", True),
        ("confluent-kafka-python", "2.16.1-librdkafka-2.16.0", True),
        ("confluent-kafka-go", "2.3.0", True),
        ("apache-kafka-java", "4.3.1", False),
        ("", "", False),
    ],
)
def test_librdkafka_is_known_by_name_or_version(name: str, version: str, found: bool) -> None:
    assert is_librdkafka(ClientSoftware(name, version)) is found


def test_a_response_delays_the_next_by_its_size() -> None:
    assert FetchPace(RATE).next_s([bytes(200_000), bytes(300_000)], 7.0, 7.0) == 7.5


def test_idle_time_earns_no_credit() -> None:
    assert FetchPace(RATE).next_s([bytes(1_000_000)], 7.0, 100.0) == 101.0 - CREDIT_S


@given(st.lists(st.tuples(st.integers(0, 3_000_000), st.floats(0, 0.2)), min_size=1))
def test_only_the_first_response_may_exceed_the_rate(answers: list[tuple[int, float]]) -> None:
    """`late_s`: how long after its due time the response is ready."""
    pace, due_s, now_s, sent = FetchPace(RATE), 0.0, 0.0, 0
    for size, late_s in answers:
        now_s = max(now_s, due_s) + late_s
        assert sent <= (now_s + CREDIT_S) * RATE + 1
        due_s = pace.next_s([bytes(size)], due_s, now_s)
        sent += size
