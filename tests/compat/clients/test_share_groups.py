"""The share consumers of Java, librdkafka and franz-go, in the role `share` of roles.py."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.compat.clients.roles import TOOLCHAINS, Client, Report, playing
from tests.compat.share import ShareGroup, ShareSession
from tests.compat.target import Target
from tests.compat.transaction import Producer
from tests.support.client_cluster import Cluster, cluster

__all__ = ["cluster"]

pytestmark = pytest.mark.level("nightly")

BATCH_OPTIMIZED, RECORD_LIMIT = "batch_optimized", "record_limit"
VERSION_2 = [pytest.param(name, marks=pytest.mark.needs(TOOLCHAINS[name])) for name in ("Java", "franz-go")]
"""The clients that can renew locks and choose the acquire mode."""
all_clients = pytest.mark.parametrize("client", [*VERSION_2, "librdkafka"], indirect=True)
version_2_clients = pytest.mark.parametrize("client", VERSION_2, indirect=True)


@pytest.fixture
def group(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ShareGroup]:
    with closing(Target(cluster.bootstrap, tmp_path_factory.mktemp("share").name)) as target:
        group = ShareGroup(target)
        group.configure("share.auto.offset.reset", "earliest")
        yield group


def consume(client: Client, group: ShareGroup, count: int, mode: str = BATCH_OPTIMIZED) -> list[Report]:
    """Run a member until it has acknowledged `count` deliveries and the group has no lag."""
    with playing(client, group.target.bootstrap, "share", group.topic, group.name, mode) as member:
        member.wait(lambda reports: len(reports) >= count)
        group.target.until(lambda: group.lag() == 0)
    return member.reports


def deliveries(reports: list[Report]) -> list[tuple[int, int]]:
    return sorted((report.offset, report.delivery_count) for report in reports)


@all_clients
def test_only_a_released_record_returns_and_only_up_to_the_limit(client: Client, group: ShareGroup) -> None:
    group.configure("share.delivery.count.limit", "3")
    group.produce(b"accept", b"release", b"reject", b"accept")
    assert deliveries(consume(client, group, 6)) == [(0, 1), (1, 1), (1, 2), (1, 3), (2, 1), (3, 1)]


@all_clients
def test_a_member_gets_whole_batches_by_default(client: Client, group: ShareGroup) -> None:
    group.produce(*[b"accept"] * 5)
    assert [report.poll_size for report in consume(client, group, 5)] == [5] * 5


@version_2_clients
def test_the_record_limit_splits_a_batch(client: Client, group: ShareGroup) -> None:
    group.produce(*[b"accept"] * 5)
    assert [report.poll_size for report in consume(client, group, 5, RECORD_LIMIT)] == [2, 2, 2, 2, 1]


@all_clients
def test_a_record_whose_lock_has_expired_goes_to_another_member(client: Client, group: ShareGroup) -> None:
    group.configure("share.record.lock.duration.ms", "4000")
    group.produce(b"accept")
    assert ShareSession(group.started()).receive() == {0: 1}
    assert deliveries(consume(client, group, 1)) == [(0, 2)]


@version_2_clients
def test_a_renewed_lock_outlasts_the_lock_duration(client: Client, group: ShareGroup) -> None:
    group.configure("share.record.lock.duration.ms", "4000")
    group.produce(b"renew")
    assert deliveries(consume(client, group, 1, RECORD_LIMIT)) == [(0, 1)]


@all_clients
def test_read_committed_skips_aborted_records(client: Client, group: ShareGroup) -> None:
    group.configure("share.isolation.level", "read_committed")
    producer = Producer(group.target)
    for sequence, commit in enumerate((True, False, True, False)):
        producer.begin(group.topic, sequence, b"accept")
        assert producer.end(commit=commit) == ["NONE"]
    assert deliveries(consume(client, group, 2)) == [(0, 1), (4, 1)]
