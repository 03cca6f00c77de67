"""Each fault takes effect before its block begins, and is healed when it has ended."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import patch

import pytest

import ottla
from ottla.test_cluster.cluster import Cluster, UnknownPartitionError
from ottla.test_cluster.nodes import FaultUnavailableError
from ottla.test_cluster.waiting import TimedOutError
from tests.support.timeouts import LIMIT_S


def test_a_killed_leader_is_replaced_and_comes_back(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    leader = ottla_cluster.leader_of(topic)
    with ottla_cluster.kill_leader(topic):
        assert ottla_cluster.leader_of(topic) not in (leader, -1)
        ottla_cluster.send(topic, ["while it was away"])
    assert ottla_cluster.in_sync(topic)


def test_a_killed_controller_is_replaced(ottla_cluster: Cluster) -> None:
    controller = ottla_cluster.controller
    with ottla_cluster.kill_controller():
        assert ottla_cluster.controller not in (controller, -1)
        ottla_cluster.topic()


@pytest.mark.parametrize("fault", ["pause", "isolate"])
def test_a_silent_node_loses_its_leaderships(ottla_cluster: Cluster, fault: str) -> None:
    topic = ottla_cluster.topic()
    leader = ottla_cluster.leader_of(topic)
    with getattr(ottla_cluster, fault)(leader):
        assert ottla_cluster.leader_of(topic) not in (leader, -1)
    assert ottla_cluster.in_sync(topic)


def test_a_cut_between_two_nodes_shrinks_the_isr(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    leader = ottla_cluster.leader_of(topic)
    others = [node for node in ottla_cluster.nodes if node != leader]
    with ottla_cluster.cut(leader, others[0]):
        ottla_cluster.send(topic, ["acknowledged without it"])
        assert not ottla_cluster.in_sync(topic)
    assert ottla_cluster.in_sync(topic)


def test_requests_to_a_slow_node_take_longer(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["warm"])
    with ottla_cluster.slow(ottla_cluster.leader_of(topic), delay_ms=50):
        ottla_cluster.send(topic, ["slow"])
    assert [each.value for each in ottla_cluster.read(topic, 2)] == [b"warm", b"slow"]


def test_a_full_disk_moves_the_leaderships(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    leader = ottla_cluster.leader_of(topic)
    with ottla_cluster.full_disk(leader):
        ottla_cluster.wait_until(lambda: ottla_cluster.leader_of(topic) not in (leader, -1), timeout=LIMIT_S)
        ottla_cluster.send(topic, ["where there is room"])
    assert ottla_cluster.in_sync(topic)


@pytest.mark.ottla(fresh=True)
def test_acknowledged_records_survive_a_power_cut(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=3)
    values = [f"{number}".encode() for number in range(300)]
    ottla_cluster.send(topic, values)
    with ottla_cluster.power_cut():
        assert ottla_cluster.controller == -1
    assert sorted(each.value or b"" for each in ottla_cluster.read(topic, 300)) == sorted(values)


@pytest.mark.ottla(fresh=True)
def test_without_a_majority_nothing_is_waited_for(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla_cluster.kill(1), ottla_cluster.kill(2), ottla_cluster.kill(3):
        assert ottla_cluster.controller == -1
    ottla_cluster.wait_until(lambda: ottla_cluster.in_sync(topic), timeout=LIMIT_S)


@pytest.mark.level("nightly")
@pytest.mark.parametrize(
    ("outer", "inner"),
    [
        (lambda cluster: cluster.isolate(1), lambda cluster: cluster.kill(1)),
        (lambda cluster: cluster.cut(1, 2), lambda cluster: cluster.kill(1)),
        (lambda cluster: cluster.full_disk(1), lambda cluster: cluster.kill(1)),
        (lambda cluster: cluster.full_disk(1), lambda cluster: cluster.kill(2)),
        (lambda cluster: cluster.isolate(1), lambda cluster: cluster.power_cut()),
    ],
)
def test_a_fault_within_another_waits_for_nothing_that_the_other_prevents(
    ottla_cluster: Cluster, outer: Callable[[Cluster], Any], inner: Callable[[Cluster], Any]
) -> None:
    topic = ottla_cluster.topic(partitions=3)
    with outer(ottla_cluster), inner(ottla_cluster):
        pass
    ottla_cluster.wait_until(lambda: ottla_cluster.in_sync(topic), timeout=LIMIT_S)


def test_leaderships_move_gracefully(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    leader = ottla_cluster.leader_of(topic)
    assert ottla_cluster.move_leader(topic) == ottla_cluster.leader_of(topic) != leader
    assert ottla_cluster.move_leader(topic, to=leader) == leader


def test_a_keys_leader_is_that_of_its_partition(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=3)
    ottla_cluster.send(topic, [("apple", "one")])
    (record,) = ottla_cluster.read(topic)
    assert ottla_cluster.leader_of(topic, key="apple") == ottla_cluster.leader_of(topic, record.partition)


def test_the_error_for_an_unknown_target_names_it(ottla_cluster: Cluster) -> None:
    with pytest.raises(UnknownPartitionError, match="there is no partition 0 of topic 'no-such'"):
        ottla_cluster.leader_of("no-such")
    with pytest.raises(ottla.OttlaError, match="there is no node 9; there are 1, 2, 3"):
        ottla_cluster.kill(9)
    with pytest.raises(ottla.OttlaError, match="there is no node '1'; there are 1, 2, 3"):
        ottla_cluster.kill("1")


@pytest.mark.parametrize(
    ("make", "said"),
    [
        (lambda cluster: cluster.kill(), "no node is named; there are 1, 2, 3"),
        (lambda cluster: cluster.cut(1, 1), "node 1 cannot be cut from itself"),
        (lambda cluster: cluster.slow(1, -5), "delay_ms=-5 is not a delay"),
    ],
)
def test_a_fault_that_would_do_nothing_is_refused(
    ottla_cluster: Cluster, make: Callable[[Cluster], Any], said: str
) -> None:
    with pytest.raises(ottla.OttlaError, match=said):
        make(ottla_cluster)


def test_a_node_may_be_named_twice(ottla_cluster: Cluster) -> None:
    with ottla_cluster.kill(1, 1):
        pass


def test_a_fault_without_a_block_is_warned_of(ottla_cluster: Cluster) -> None:
    with pytest.warns(RuntimeWarning, match="not happened: node 1 is killed; write `with`") as said:
        ottla_cluster.kill(1)
    assert said[0].filename == __file__


def test_a_condition_that_is_always_true_is_refused(ottla_cluster: Cluster) -> None:
    async def never() -> bool:
        return False

    with pytest.raises(ottla.OttlaError, match=r"await cluster\.until"):
        ottla_cluster.wait_until(never)
    with pytest.raises(ottla.OttlaError, match=r"True is a value, not a condition.*write `lambda:`"):
        ottla_cluster.wait_until(True)


def test_a_send_with_too_few_replicas_does_not_wait_forever(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(configs={"min.insync.replicas": "3"})
    with (
        ottla_cluster.kill(1),
        pytest.raises(TimedOutError, match=f"the in-sync replicas of {topic} have not acknowledged the 1 record"),
    ):
        ottla_cluster.send(topic, ["kept by two"], timeout=1)


def test_a_timed_out_wait_reports_what_it_saw(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with pytest.raises(TimedOutError, match=rf"not met within 0 s: .* leader_of\({topic}-0\) = \d"):
        ottla_cluster.wait_until(lambda: ottla_cluster.leader_of(topic) == 9, timeout=0)
    with pytest.raises(TimedOutError, match=f"only 0 records of {topic} have arrived; expected 2"):
        ottla_cluster.read(topic, 2, timeout=0)
    with pytest.raises(TimedOutError, match="not met within 0 s: the topic absent exists"):
        ottla_cluster.read("absent", 2, timeout=0)


def test_read_waits_for_a_topic_that_does_not_exist_yet(ottla_cluster: Cluster) -> None:
    topic = f"{ottla_cluster.name}-late"
    partitions_of, has_failed = ottla.Consumer.partitions_of, threading.Event()

    async def observed(consumer: ottla.Consumer, name: str) -> list[ottla.TopicPartition]:
        try:
            return await partitions_of(consumer, name)
        finally:
            has_failed.set()

    with patch.object(ottla.Consumer, "partitions_of", observed), ThreadPoolExecutor(1) as threads:
        reading = threads.submit(ottla_cluster.read, topic, 1, timeout=LIMIT_S)
        assert has_failed.wait(LIMIT_S)
        ottla_cluster.send(ottla_cluster.topic(topic), ["late"])
        assert [record.value for record in reading.result()] == [b"late"]


def test_a_disk_that_is_real_does_not_fail_on_demand(ottla_cluster_factory, tmp_path) -> None:
    with (
        ottla_cluster_factory(nodes=1, folder=tmp_path) as cluster,
        pytest.raises(FaultUnavailableError, match="omit the directory"),
        cluster.full_disk(1),
    ):
        pass


@pytest.mark.level("nightly")
@pytest.mark.ottla(settings={"leader.imbalance.check.interval.seconds": "1"})
def test_a_fault_does_not_move_leaders_in_a_later_test(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=1)
    with ottla_cluster.kill_leader(topic):
        successor = ottla_cluster.leader_of(topic)
    # A test of inactivity: the preferred leader would return within two intervals.
    time.sleep(3)
    assert ottla_cluster.leader_of(topic) == successor
