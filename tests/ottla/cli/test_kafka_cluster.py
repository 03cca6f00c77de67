"""Kafka's tools that inspect the nodes: their options, and the parts of their output that scripts parse."""

import json
import re

import pytest

from ottla.local.cluster import LocalCluster
from tests.ottla.cli.conftest import Ottla

pytestmark = pytest.mark.level("nightly")


def test_sizes_are_reported_for_every_node(ottla: Ottla, kafka: str) -> None:
    ottla("topics create sized --replica-assignment 1:2,2:3")
    ottla("produce sized --partition 0", stdin="one\ntwo\n")
    tool = f"kafka-log-dirs {kafka} --describe --topic-list sized"
    querying, received, found = ottla(tool).out.splitlines()
    assert querying == "Querying brokers for log directories information"
    assert received == "Received log directory information from brokers 1,2,3,4"
    brokers = {each["broker"]: each["logDirs"][0] for each in json.loads(found)["brokers"]}
    held = {
        broker: {each["partition"]: each["size"] for each in folder["partitions"]} for broker, folder in brokers.items()
    }
    size = held[1]["sized-0"]
    assert size > 0
    assert held == {1: {"sized-0": size}, 2: {"sized-0": size, "sized-1": 0}, 3: {"sized-1": 0}, 4: {}}
    assert "from brokers 2\n" in ottla(f"{tool} --broker-list 2").out
    missing = ottla(f"{tool} --broker-list 2,9")
    assert missing.code == 1
    assert "do not exist from --broker-list: 9. Current existent brokers: 1,2,3,4" in missing.err

    listed = {each["topic"]: each for each in ottla("topics list --long --json").facts}
    assert listed["sized"] == {"topic": "sized", "partitions": 2, "replicas": 2, "records": 2, "bytes": 2 * size}
    assert re.search(r"^sized +2 +2 +2 +\d+ B", ottla("topics list -l").out, re.MULTILINE)


def test_the_quorum_is_described(ottla: Ottla, kafka: str) -> None:
    tool = f"kafka-metadata-quorum {kafka}"
    status = dict(re.split(r": +", line, maxsplit=1) for line in ottla(f"{tool} describe --status").out.splitlines())
    assert [len(f"{name}: ".ljust(24)) for name in status] == [24] * len(status)
    assert json.loads(status["CurrentVoters"]) == [{"id": 1}, {"id": 2}, {"id": 3}, {"id": 4}]
    assert status["CurrentObservers"] == "[]"
    table = ottla(f"{tool} describe --replication --human-readable").out.splitlines()
    rows = [[cell.strip() for cell in line.split("\t")] for line in table]
    assert rows[0][:4] == ["NodeId", "DirectoryId", "LogEndOffset", "Lag"]
    assert rows[1][0] == status["LeaderId"]
    assert [row[6] for row in rows[1:]] == ["Leader", "Follower", "Follower", "Follower"]
    assert all(row[4].endswith(" ms ago") for row in rows[1:])
    assert ottla(f"{tool} describe").code == 1
    planned = ottla(f"{tool} remove-controller --controller-id 4 --dry-run").out
    assert planned.startswith("DRY RUN of removing  KRaft controller 4")


def test_brokers_list_their_api_versions(ottla: Ottla, kafka: str, cluster: LocalCluster) -> None:
    lines = ottla(f"kafka-broker-api-versions {kafka}").out.splitlines()
    heads = [line for line in lines if not line.startswith("\t")]
    assert heads == [
        each
        for node in cluster.nodes
        for each in (f"{node.kafka} (id: {node.node_id} rack: null isFenced: false) -> (", ")")
    ]
    assert "\tOffsetDelete(47): 0 [usable: 0]," in lines
    assert "\tShareFetch(78): 1 to 2 [usable: 2]," in lines
    assert "\tReadShareGroupState(84): UNSUPPORTED," in lines
    assert not [line for line in lines if "UNKNOWN" in line]
