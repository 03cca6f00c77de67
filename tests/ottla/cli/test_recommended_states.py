"""Runs each recommended command in the state in which it was printed."""

import asyncio
import random
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from ottla import sync
from ottla.client.admin import Admin
from ottla.client.errors import ClientError, RecordTooLargeError
from ottla.client.group_description import GroupDescription, PartitionDescription
from ottla.client.group_diagnosis import diagnose
from ottla.client.records import TopicPartition
from ottla.client.stray_logs import prepare_target
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.ottla.cli.conftest import Ottla, Ran

pytestmark = pytest.mark.level("nightly")


def follow(ottla: Ottla, said: str) -> list[str]:
    """Run every command that the output recommends. Returns the commands."""
    commands = re.findall(r"`ottla ([^`]+)`", said)
    for command in commands:
        done = ottla(command)
        assert done.code == 0, f"{command}: {done.err}"
    return commands


def _all(ran: Ran) -> str:
    return ran.out + ran.err


def test_commands_recommended_for_a_grown_cluster_work(ottla: Ottla) -> None:
    ottla("cluster configs --set default.replication.factor=1 --set min.insync.replicas=1")
    ottla("topics create single --partitions 2")
    commands = follow(ottla, _all(ottla("cluster describe")))
    assert len(commands) == 2
    assert "`" not in _all(ottla("cluster describe")), "nothing is left to be done"
    assert ottla("topics create next --json").facts["replication_factor"] == 3


@pytest.mark.parametrize("key", [None, b"a key"])
def test_a_record_that_is_too_long_names_the_limit_that_takes_it(
    ottla: Ottla, cluster: LocalCluster, key: bytes | None
) -> None:
    topic = f"small-{key is None}"
    ottla(f"topics create {topic} --config max.message.bytes=2000")
    with sync.Producer(cluster.bootstrap) as producer:
        with pytest.raises(RecordTooLargeError) as refused:
            producer.send_and_wait(topic, bytes(3000), key=key)
        assert len(follow(ottla, str(refused.value))) == 1
    with sync.Producer(cluster.bootstrap) as producer:
        producer.send_and_wait(topic, bytes(3000), key=key)


def test_a_topic_can_be_made_fit_for_a_table(
    ottla: Ottla, cluster: LocalCluster, caplog: pytest.LogCaptureFixture
) -> None:
    def complaint() -> str:
        caplog.clear()
        try:
            with sync.Table("seats", cluster.bootstrap):
                return caplog.text
        except ClientError as error:
            return str(error)

    for change in ("", "cleanup.policy=delete --config retention.ms=60000", "delete.retention.ms=100"):
        if change:
            ottla(f"topics alter seats --config {change}")
        assert len(follow(ottla, complaint())) == 1
        assert "`" not in complaint()


def test_a_topic_can_be_given_the_partitions_that_stray_logs_need(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create narrow --partitions 1")

    async def prepared() -> str:
        async with Admin(cluster.bootstrap) as admin:
            try:
                await prepare_target(admin, "narrow", 3, append=False)
            except ClientError as error:
                return str(error)
        return ""

    assert follow(ottla, asyncio.run(prepared())) == ["topics alter narrow --partitions 3"]
    assert asyncio.run(prepared()) == ""


def test_commands_recommended_by_a_group_diagnosis_work(ottla: Ottla) -> None:
    """The group is real, but the facts are made up: offsets rarely outlive their topic, and records are rarely lost."""
    partitions = []
    for topic, exists in (("gone", False), ("shorter", True)):
        ottla(f"topics create {topic}")
        ottla(f"produce {topic}", stdin="1\n2\n3\n")
        assert ottla(f"consume {topic} --group readers -n 3").out == "1\n2\n3\n"
        where = TopicPartition(topic, 0)
        end, leader = (1, 1) if exists else (-1, -1)
        partitions.append(PartitionDescription(where, 3, 0, 0, end, leader, exists=exists))
    facts = GroupDescription("readers", "Empty", "classic", "", 1, (), tuple(partitions), 0, 0)
    commands = follow(ottla, " ".join(diagnose(facts)))
    assert {each.split()[1] for each in commands} == {"delete-offsets", "reset-offsets"}
    (left,) = ottla("groups describe readers --json").facts
    assert [(each["topic"], each["committed"]) for each in left["partitions"]] == [("shorter", 0)]


def test_a_missing_topic_can_be_created(ottla: Ottla) -> None:
    refused = ottla("topics describe missing")
    assert follow(ottla, refused.err) == ["topics create missing", "topics list"]
    assert ottla("topics describe missing").code == 0


def test_a_node_that_does_not_stop_can_be_killed_and_started(
    ottla: Ottla, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr("ottla.local.processes.wait_gone", lambda *_: False)
        patched.setattr("ottla.local.processes.send", lambda *_: 0)
        hanging = ottla("local stop 4")
    assert follow(ottla, hanging.err) == [f"local kill 4 --dir {cluster.folder}"]
    assert follow(ottla, ottla("local pause 4").err) == [f"local start 4 --dir {cluster.folder}"]
    assert ottla("cluster check --wait 150s").code == 0


def test_an_ignored_setting_can_be_given_to_the_cluster(ottla: Ottla, cluster: LocalCluster) -> None:
    node = cluster.node(4)
    ottla("cluster configs --set num.partitions=5")
    cluster.stop(4)
    node.config.write_text('"num.partitions" = 7\n' + node.config.read_text("utf-8"), "utf-8")
    cluster.start(4)
    assert ottla("cluster check --wait 150s").code == 0
    (warning,) = (line for line in node.log.read_text("utf-8").splitlines() if "key=num.partitions" in line)
    assert follow(ottla, warning) == ["cluster configs --set num.partitions=7"]
    assert ottla("topics create seven --json").facts["partitions"] == 7
    ottla("cluster configs --set num.partitions=1")


@pytest.fixture
def five(tmp_path: Path) -> Iterator[LocalCluster]:
    """Five nodes, so that the quorum survives the loss of two."""
    made = LocalCluster.init(tmp_path / "c", nodes=5, base_port=free_base_port(5, random.Random()))
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()


def test_replicas_move_off_nodes_that_were_unregistered_one_after_the_other(ottla: Ottla, five: LocalCluster) -> None:
    """The move was refused for each partition that had replicas on both nodes."""
    there = f"--bootstrap {five.bootstrap}"

    def on_five(line: str, *words: str, stdin: str = ""):
        return ottla(f"{line} {there}", *words, stdin=stdin)

    on_five("topics create wide --partitions 10 --replication-factor 3")
    five.kill(4)
    five.kill(5)
    said = ""
    for node_id in (4, 5):
        on_five(f"quorum remove {node_id}")
        said += on_five(f"cluster unregister {node_id}").err
    assert follow(on_five, said) == ["topics reassign --move-off 4", "topics reassign --move-off 5"]
    on_five("topics reassign --move-off 5 --wait")
    (topic,) = on_five("topics describe wide --json").facts
    assert {node for each in topic["partitions"] for node in each["replicas"]} == {1, 2, 3}
    _looks_at_a_quorum_without_a_majority(on_five, five)


def _looks_at_a_quorum_without_a_majority(ottla: Ottla, cluster: LocalCluster) -> None:
    cluster.kill(2)
    cluster.kill(3)
    refused = ottla("topics create late")
    assert refused.code == 1
    assert "there is no controller" in refused.err
    assert ottla("quorum describe").code == 0
