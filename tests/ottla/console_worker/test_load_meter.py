"""The lab's load measures gaps for each partition."""

from ottla.console_worker.lab_load import LoadMeter


def test_a_stalled_partition_is_a_gap_while_others_continue_and_an_idle_one_is_none() -> None:
    meter = LoadMeter(3, 0.0)
    meter.count_sent(0, 10.0)
    meter.count_sent(1, 10.5)
    meter.count_outcome(1, 10.5, 10.75, is_acknowledged=True)
    during = meter.take_sample(11.0, 0)
    assert (during.longest_gap_ms, during.latency_max_ms, during.waiting) == (1000, 250, 1)
    meter.count_outcome(0, 10.0, 12.0, is_acknowledged=True)
    after = meter.take_sample(15.0, 0)
    assert (after.longest_gap_ms, after.acks_per_s, after.acknowledged, after.waiting) == (2000, 0.2, 2, 0)
