"""The default limit of a silent Consume client."""

from ottla.cluster.messaging.consumers.overruns import limit_after, overrun


def test_the_limit_doubles_from_five_minutes_up_to_a_day() -> None:
    limits_ms = [limit_after([])]
    for _ in range(10):
        limits_ms.append(limit_after(["Nacked: no reason", str(overrun(limits_ms[-1]))]))
    assert [limit_ms / 60_000 for limit_ms in limits_ms] == [5, 10, 20, 40, 80, 160, 320, 640, 1280, 1440, 1440]


def test_the_reasons_in_existing_retry_logs_are_understood() -> None:
    assert limit_after(["ProcessingTimeout: its consumer was silent for 10 minutes"]) == 1_200_000
