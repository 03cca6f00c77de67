"""Each Kafka client, with its default settings, produces, consumes and administers through a failover."""

from pathlib import Path

import pytest

from tests.compat.clients.failover import FAULTS, Failover, fail_over
from tests.compat.clients.roles import Client

pytestmark = pytest.mark.level("nightly")

IDEMPOTENT = {"Java", "franz-go"}
LEADER_ACKS = {"sarama", "aiokafka"}
"""Their default is acks=1, so a leader may take its last records with it."""


@pytest.mark.parametrize("fault", FAULTS)
def test_a_client_works_through_a_failover(client: Client, fault: str, tmp_path: Path) -> None:
    failover = fail_over(client, fault, tmp_path)
    check_producer(client, failover)
    check_consumer(failover)
    check_admin(client, failover)


def check_producer(client: Client, failover: Failover) -> None:
    reports, values = failover.reports["produce"], [record.value for record in failover.log]
    numbers = [int(value.removeprefix("op-")) for value in values]
    assert numbers == sorted(numbers)
    lost = [report for report in reports if report.error is None and report.value not in values]
    if client.name in LEADER_ACKS:
        # The first report after the node's end may still be that node's acknowledgement.
        safe = [report for report in reports if report.time_s > failover.gone_s][1:]
        lost = [report for report in lost if report in safe]
    assert lost == []
    if client.name in IDEMPOTENT:
        assert values[: len(reports)] == [report.error or report.value for report in reports]


def check_consumer(failover: Failover) -> None:
    """A member that joins its group again may repeat the records since its last commit."""
    records = ((report.offset, report.value) for report in failover.reports["consume"] if report.error is None)
    first_deliveries = list(dict.fromkeys(records))
    assert first_deliveries == [(record.offset, record.value) for record in failover.log[: len(first_deliveries)]]


def check_admin(client: Client, failover: Failover) -> None:
    successes = [report for report in failover.reports["admin"] if report.error is None]
    assert {report.value for report in successes} <= failover.topics
    ends = [report.offset for report in successes]
    assert ends == sorted(ends)
    assert ends[0] < ends[-1] <= len(failover.log)
