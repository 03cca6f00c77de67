"""Delivery times: the accepted arguments, and the errors for others."""

from datetime import UTC, datetime, timedelta, timezone

import pytest

from ottla.client.delayed.due import DeliveryTime
from ottla.errors import OttlaError

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


def test_a_time_or_a_delay_sets_the_due_time() -> None:
    assert DeliveryTime.of(None, None) is None
    assert DeliveryTime.of(None, 1.5) == DeliveryTime.of(None, timedelta(seconds=1.5)) == DeliveryTime(delay_s=1.5)
    assert DeliveryTime.of(NOON, None) == DeliveryTime(at_ms=1_767_268_800_000)
    elsewhere = NOON.astimezone(timezone(timedelta(hours=-9)))
    assert DeliveryTime.of(elsewhere, None) == DeliveryTime.of(NOON, None)


def test_a_fraction_of_a_millisecond_is_rounded_up() -> None:
    assert DeliveryTime.of(NOON + timedelta(microseconds=1), None) == DeliveryTime(at_ms=1_767_268_800_001)


@pytest.mark.parametrize(
    ("deliver_at", "delay", "reason"),
    [
        (NOON, 1, "one of them"),
        (NOON.replace(tzinfo=None), None, "no time zone"),
        (None, -1, "is not a duration"),
        (None, float("nan"), "is not a duration"),
        (None, timedelta(days=367), "366 days"),
    ],
)
def test_an_invalid_due_time_is_rejected(deliver_at: datetime | None, delay: float | None, reason: str) -> None:
    with pytest.raises(OttlaError, match=reason):
        DeliveryTime.of(deliver_at, delay)
