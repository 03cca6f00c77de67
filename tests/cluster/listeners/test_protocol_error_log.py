"""Protocol errors log at most one line a minute per host."""

from ottla.cluster.listeners.kafka.protocol_error_log import HOSTS_MAX, INTERVAL_S, ProtocolErrorLog


def test_a_host_logs_one_line_a_minute_with_the_suppressed_count() -> None:
    complaints = ProtocolErrorLog()
    found = [complaints.due("a", second / 10) for second in range(int(INTERVAL_S) * 20)]
    assert [each for each in found if each is not None] == [0, int(INTERVAL_S) * 10 - 1]
    assert complaints.due("b", 1.0) == 0


def test_the_number_of_tracked_hosts_is_bounded() -> None:
    complaints = ProtocolErrorLog()
    for number in range(2 * HOSTS_MAX):
        assert complaints.due(str(number), 0.0) == 0
    assert len(complaints._logged) == HOSTS_MAX
