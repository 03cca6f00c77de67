"""Kafka's tools that take partitions from a file: their options, and the parts of their output that scripts parse."""

import json
import time
from pathlib import Path
from typing import Any

import pytest

from ottla.local.cluster import LocalCluster
from tests.ottla.cli.conftest import Ottla
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


def _file(folder: Path, *partitions: dict[str, Any]) -> str:
    path = folder / "partitions.json"
    path.write_text(json.dumps({"version": 1, "partitions": partitions}))
    return str(path)


def test_records_below_an_offset_are_deleted(ottla: Ottla, kafka: str, tmp_path: Path) -> None:
    ottla("topics create short --partitions 1")
    ottla("produce short", stdin="a\nb\nc\n")
    names = _file(
        tmp_path, {"topic": "short", "partition": 0, "offset": 2}, {"topic": "short", "partition": 7, "offset": 1}
    )
    done = ottla(f"kafka-delete-records {kafka} --offset-json-file {names}").out
    assert "partition: short-0\tlow_watermark: 2" in done
    assert "partition: short-7\terror: " in done


def test_partitions_move_as_a_file_says(ottla: Ottla, kafka: str, cluster: LocalCluster, tmp_path: Path) -> None:
    ottla("topics create moves --replica-assignment 1:2")
    tool = f"kafka-reassign-partitions {kafka}"
    to = _file(tmp_path, {"topic": "moves", "partition": 0, "replicas": [2, 3]})
    done = ottla(f"{tool} --execute --reassignment-json-file {to}")
    before = json.loads(done.out.splitlines()[2])
    assert before["partitions"] == [{"topic": "moves", "partition": 0, "replicas": [1, 2]}]
    assert "Successfully started partition reassignments for moves-0" in done.out
    verify = f"{tool} --verify --reassignment-json-file {to}"
    deadline_s = time.monotonic() + LIMIT_S
    while "moves-0 is completed" not in ottla(verify).out:
        assert time.monotonic() < deadline_s, ottla(verify).out
    assert "No partition reassignments found." in ottla(f"{tool} --list").out

    cluster.pause(4)
    try:
        stuck = _file(tmp_path, {"topic": "moves", "partition": 0, "replicas": [2, 4]})
        ottla(f"{tool} --execute --reassignment-json-file {stuck}")
        assert "still in progress" in ottla(f"{tool} --verify --reassignment-json-file {stuck}").out
        assert "moves-0: replicas: " in ottla(f"{tool} --list").out
        assert "moves-0" in ottla(f"{tool} --cancel --reassignment-json-file {stuck}").out
    finally:
        cluster.resume(4)


def test_moves_can_be_slowed_down(ottla: Ottla, kafka: str, tmp_path: Path) -> None:
    """Like Kafka's tool: set throttled replicas on the topic and a rate on the brokers until the move is done."""
    ottla("topics create slowed --replica-assignment 1:2")
    tool = f"kafka-reassign-partitions {kafka}"
    to = _file(tmp_path, {"topic": "slowed", "partition": 0, "replicas": [2, 3]})
    assert ottla(f"{tool} --execute --reassignment-json-file {to} --throttle 0").code == 1
    said = ottla(f"{tool} --execute --reassignment-json-file {to} --throttle 5000000").out
    assert "The inter-broker throttle limit was set to 5000000 B/s" in said
    settings = "topics configs slowed --json", "cluster configs --broker 3 --json"
    topic, broker = (_throttles(ottla(each).out) for each in settings)
    assert topic == {
        "follower.replication.throttled.replicas": "0:3",
        "leader.replication.throttled.replicas": "0:1,0:2",
    }
    assert set(broker.values()) == {"5000000"}
    deadline_s = time.monotonic() + LIMIT_S
    verify = f"{tool} --verify --reassignment-json-file {to}"
    while "Clearing topic-level throttles on topic slowed" not in ottla(verify).out:
        assert time.monotonic() < deadline_s, ottla(verify).out
    assert set(_throttles(ottla(settings[0]).out).values()) == {""}
    assert set(_throttles(ottla(settings[1]).out).values()) == {str(2**63 - 1)}


def _throttles(out: str) -> dict[str, str]:
    return {each["name"]: each["value"] for each in json.loads(out) if "throttled" in each["name"]}


def test_a_plan_uses_the_brokers_that_are_named(ottla: Ottla, kafka: str, tmp_path: Path) -> None:
    ottla("topics create planned --replica-assignment 1:2,1:2")
    topics = tmp_path / "topics.json"
    topics.write_text('{"version": 1, "topics": [{"topic": "planned"}]}')
    line = f"kafka-reassign-partitions {kafka} --generate --topics-to-move-json-file {topics}"
    plan = json.loads(ottla(f"{line} --broker-list 3,4").out.splitlines()[-1])["partitions"]
    assert [sorted(each["replicas"]) for each in plan] == [[3, 4], [3, 4]]
    assert ottla(f"{line} --broker-list 3").code == 1


def test_preferred_leaders_are_elected(ottla: Ottla, kafka: str) -> None:
    ottla("topics create led --replica-assignment 2:1")
    tool = f"kafka-leader-election {kafka} --election-type preferred"
    done = ottla(f"{tool} --topic led --partition 0")
    assert (done.code, done.out) == (0, "Valid replica already elected for partitions led-0\n")
    assert ottla(f"{tool} --topic led --partition 9").code == 1
    assert ottla(f"{tool} --topic led").code == 1
    assert ottla(f"{tool} --all-topic-partitions").code == 0


def test_a_file_without_partitions_does_not_elect_in_all_partitions(ottla: Ottla, kafka: str, tmp_path: Path) -> None:
    empty = tmp_path / "empty.json"
    empty.write_text('{"partitions": []}')
    done = ottla(f"kafka-leader-election {kafka} --election-type unclean --path-to-json-file {empty}")
    assert done.code == 1
    assert "names no partition" in done.err
