"""Nodes in their own processes have the same API, and can really be killed."""

from pathlib import Path

import pytest

import ottla
from ottla.test_cluster.cluster import Cluster
from ottla.test_cluster.nodes import FaultUnavailableError


@pytest.mark.ottla(processes=True)
def test_processes_are_killed_and_paused(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    first = ottla_cluster.leader_of(topic)
    with ottla_cluster.kill_leader(topic):
        second = ottla_cluster.leader_of(topic)
        assert second not in (first, -1)
        ottla_cluster.send(topic, ["while it was dead"])
        with pytest.raises(FaultUnavailableError, match="omit `processes=True`"):
            ottla_cluster.isolate(second).__enter__()
    with ottla_cluster.pause(second):
        assert ottla_cluster.leader_of(topic) not in (second, -1)
    assert ottla_cluster.in_sync(topic)
    assert len(ottla_cluster.read(topic)) == 1


@pytest.mark.level("nightly")
def test_process_logs_are_read_from_their_files(tmp_path: Path) -> None:
    embedded = ottla.Embedded(tmp_path, processes=True)
    with embedded as cluster:
        begins = embedded.journal.written
        topic = cluster.topic()
        with cluster.kill_leader(topic):
            pass
        said = [each.text for each in embedded.journal.since(begins)]
    assert any(each.startswith(f"leading partition={topic}-0") for each in said)
    assert any(each.startswith("test: node") for each in said)
    with ottla.Embedded(tmp_path, processes=True) as cluster:
        assert cluster.read(topic) == []
