"""`ottla.Embedded` in scripts keeps persistent data and leaks nothing."""

import asyncio
import os
import pickle
import subprocess
import sys
import threading
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import psutil
import pytest

import ottla
from ottla.embedded.errors import EmbeddedError
from ottla.errors import ErrorCode
from ottla.test_cluster.cluster import Cluster
from ottla.test_cluster.loop_thread import EndedError
from tests.support.refusals import raises_code
from tests.support.timeouts import LIMIT_S


def test_a_folder_keeps_its_records_from_run_to_run(tmp_path: Path) -> None:
    with ottla.Embedded(tmp_path) as cluster:
        cluster.topic("orders")
        cluster.send("orders", [("apple", {"count": 1}), ("pear", None)])
    with ottla.Embedded(tmp_path) as cluster:
        found = [(each.key, each.value) for each in cluster.read("orders")]
    assert found == [(b"apple", b'{"count":1}'), (b"pear", None)]


def test_two_tests_of_one_name_have_topics_of_their_own() -> None:
    with ottla.Embedded() as cluster:
        assert cluster.named("test_it").topic() != cluster.named("test_it").topic()
        assert cluster.named("test_it").group() != cluster.named("test_it").group()


def test_new_names_are_new_in_a_folder_that_has_topics(tmp_path: Path) -> None:
    names = []
    for _ in range(2):
        with ottla.Embedded(tmp_path) as cluster:
            names += [cluster.topic(), cluster.topic()]
            with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS, ottla.BrokerError):
                cluster.topic(names[0])
    assert len(set(names)) == 4


@pytest.mark.level("nightly")
def test_nothing_is_left_behind() -> None:
    # In this process, the shared cluster of other tests opens connections and files at any time.
    program = f"from {__name__} import assert_no_leaks; assert_no_leaks()"
    subprocess.run([sys.executable, "-c", program], check=True, cwd=Path(__file__).parents[3])


def assert_no_leaks() -> None:
    """Check that embedded clusters leave no threads and file descriptors."""

    def left() -> tuple[set[str], int]:
        return {each.name for each in threading.enumerate()}, psutil.Process().num_fds()

    def is_no_more() -> bool:
        names, files = left()
        return names <= before[0] and files <= before[1]

    def run() -> None:
        with ottla.Embedded(nodes=3) as cluster:
            cluster.send(cluster.topic(), ["1"])

    run()
    before = left()
    for _ in range(3):
        run()
    ends_s = time.monotonic() + LIMIT_S
    while not is_no_more():
        # gRPC closes sockets in the background.
        assert time.monotonic() < ends_s, f"{before} became {left()}"
        time.sleep(0.1)


async def test_a_coroutine_is_not_held_up() -> None:
    turns = 0

    async def turn() -> None:
        nonlocal turns
        while True:
            await asyncio.sleep(0)
            turns += 1

    async with asyncio.TaskGroup() as tasks:
        turning = tasks.create_task(turn())
        async with ottla.Embedded(nodes=3) as cluster:
            assert turns > 10
            topic = cluster.topic()
            before = turns
            async with cluster.kill_leader(topic):
                assert turns > before + 10
        turning.cancel()


def test_a_cluster_that_has_ended_says_so() -> None:
    with ottla.Embedded() as cluster:
        pass
    with pytest.raises(EndedError, match="within its `with` block"):
        cluster.topic()


def test_an_invalid_folder_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with (
        pytest.raises(ottla.OttlaError, match=r"could not start: log\.dir .*/file/node1 cannot be"),
        ottla.Embedded(tmp_path / "file"),
    ):
        pass


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_a_forked_process_is_told_where_its_cluster_is() -> None:
    with ottla.Embedded() as cluster:
        reading, writing = os.pipe()
        child = os.fork()
        if not child:
            try:
                cluster.topic()
            except ottla.OttlaError as error:
                os.write(writing, str(error).encode())
            finally:
                os._exit(0)
        os.close(writing)
        with os.fdopen(reading) as said:
            assert "belongs to the process that this one was forked from" in said.read()
        os.waitpid(child, 0)


def test_a_spawned_process_is_to_get_the_address() -> None:
    with ottla.Embedded() as cluster, pytest.raises(TypeError, match=r"pass its address, `cluster\.kafka`"):
        pickle.dumps(cluster)


def test_snapshots_seed_other_topics(tmp_path: Path) -> None:
    with ottla.Embedded() as cluster:
        first = cluster.topic()
        cluster.send(first, [("a", "1"), (None, b"\xff"), "3"])
        assert cluster.snapshot(first, tmp_path / "records.jsonl") == 3
        second = cluster.topic()
        assert cluster.seed(tmp_path / "records.jsonl", second) == 3
        kept = [(each.key, each.value, each.timestamp_ms) for each in cluster.read(first)]
        assert [(each.key, each.value, each.timestamp_ms) for each in cluster.read(second)] == kept


def test_records_have_the_time_that_they_are_given() -> None:
    with ottla.Embedded() as cluster:
        topic = cluster.topic()
        cluster.send(topic, ["old"], at=datetime(2020, 1, 1, tzinfo=UTC))
        assert cluster.read(topic)[0].timestamp_ms == 1_577_836_800_000


def test_a_short_retention_is_soon_seen() -> None:
    with ottla.Embedded() as cluster:
        topic = cluster.topic(configs={"retention.ms": "100", "segment.bytes": "64"})
        cluster.send(topic, ["old"] * 20)
        cluster.wait_until(lambda: not cluster.read(topic), timeout=LIMIT_S)


def test_an_invalid_record_line_is_reported(tmp_path: Path) -> None:
    (tmp_path / "records.jsonl").write_text('{"valeu": 1}\n')
    with ottla.Embedded() as cluster, pytest.raises(ottla.ClientError, match=r"valeu.* is not a record"):
        cluster.seed(tmp_path / "records.jsonl", "orders")


def test_a_temporary_folder_that_cannot_be_written_to_is_named() -> None:
    program = "import tempfile, ottla; tempfile.tempdir = '/dev/null'; ottla.Embedded().start()"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "cannot be opened" in done.stderr
    assert "TMPDIR" in done.stderr.splitlines()[-1]


def test_one_node_that_cannot_start_is_named_while_the_others_do(tmp_path: Path) -> None:
    (tmp_path / "node1").write_text("")
    with (
        pytest.raises(ottla.OttlaError, match=r"node 1 could not start: log\.dir .*/node1 "),
        ottla.Embedded(tmp_path, nodes=3),
    ):
        pass


@pytest.mark.parametrize("processes", [False, True])
@pytest.mark.parametrize(
    ("wanted", "said"),
    [
        ({"nodes": "3"}, "nodes='3' is invalid"),
        ({"nodes": 0}, "nodes=0 is invalid"),
        ({"settings": ["num.partitions=3"]}, "is not a dict"),
        ({"settings": {"listeners": "KAFKA://:1"}}, "listeners cannot be set for embedded nodes"),
        ({"folder": 3}, "3 is not a directory; to set the number of nodes, write nodes=3"),
    ],
)
def test_invalid_cluster_options_are_rejected(wanted: dict[str, Any], said: str, processes: bool) -> None:
    with pytest.raises(EmbeddedError, match=said), ottla.Embedded(**wanted, processes=processes):
        pass


def test_a_folder_has_as_many_nodes_as_it_began_with(tmp_path: Path) -> None:
    with ottla.Embedded(tmp_path, nodes=3):
        pass
    with pytest.raises(EmbeddedError, match=f"{tmp_path} .*use nodes=3"), ottla.Embedded(tmp_path):
        pass


def test_a_cluster_that_runs_is_not_started_again() -> None:
    embedded = ottla.Embedded()
    with embedded as cluster:
        with pytest.raises(EmbeddedError, match="is already running"):
            embedded.start()
        cluster.topic()


@pytest.mark.parametrize("values", ["text", b"bytes", {"json": 1}])
def test_one_record_is_not_taken_for_several(ottla_cluster: Cluster, values: Any) -> None:
    topic = ottla_cluster.topic()
    with pytest.raises(ottla.OttlaError, match="is one record; `send` takes a list"):
        ottla_cluster.send(topic, values)
    assert ottla_cluster.read(topic) == []


def test_settings_of_a_topic_may_be_numbers(ottla_cluster: Cluster, ottla_admin: Any) -> None:
    topic = ottla_cluster.topic(configs={"retention.ms": 100, "unclean.leader.election.enable": True})
    found = {each.name: each.value for each in ottla_admin.topic_configs(topic)}
    assert (found["retention.ms"], found["unclean.leader.election.enable"]) == ("100", "true")
