"""Runs every `ottla` command of the runbook and its neighbouring pages verbatim, in the order of a cluster's life."""

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from ottla import App, Retry
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.ottla.cli.conftest import Ottla
from tests.support.examples import example
from tests.support.operations_guide import Operator, documented
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """The files of four nodes; the page says how to start them."""
    made = LocalCluster.init(tmp_path / "cluster", nodes=4, base_port=free_base_port(4, random.Random()))
    try:
        yield made
    finally:
        made.down()


def test_every_command_does_what_the_page_says(
    ottla: Ottla, cluster: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("EDITOR", "true")
    run = Operator(ottla)
    _a_cluster_on_this_machine(run, cluster, tmp_path)
    _moving_and_settings(run, cluster)
    _retention(run)
    _a_slow_move(run, cluster, tmp_path)
    _dead_letters(run, cluster)
    _an_unclean_election(run, cluster)
    _fewer_and_more_nodes(run, cluster)
    _a_lost_majority(run, cluster)
    # `local up` runs `server`, and only a signal ends the next two commands. test_retries.py runs `retries give-up`.
    # test_host_nodes.py runs `server --nodes`, test_repair.py runs `accept-loss`, and test_kafka_dump_log.py runs
    # `kafka-dump-log`.
    run.done += [
        "kafka-dump-log",
        "cluster accept-loss orders --partition 0 --offsets 120-135",
        "server --nodes",
        "dead-letters redrive billing --every 10m",
        "run --http",
        "retries give-up GROUP NUMBER",
    ]
    assert [each for each in documented() if not any(line.startswith(each) for line in run.done)] == []


def _a_cluster_on_this_machine(run: Operator, cluster: LocalCluster, tmp_path: Path) -> None:
    base_port = free_base_port(3, random.Random())
    run("local init", f"--dir {tmp_path / 'another'} --base-port {base_port}")
    assert f"Console: {cluster.nodes[0].http_url}" in run("local up")
    run("cluster check --nodes 3 --wait 30s", **{"30s": f"{LIMIT_S}s"})
    assert "running" in run("local status")
    run("local kill 2")
    run("local start 2")
    run("local pause 2")
    run("local resume 2")
    run.waits()
    assert "node 2 can stop" in run("cluster check --safe-to-stop 2 --wait 10m")
    run("local stop 2")
    assert "node 1 must not stop yet" in run.finds("cluster check --safe-to-stop 1")
    run("local start 2")
    run.waits()
    assert run("cluster check").startswith("healthy")
    assert run("topics describe --under-replicated") == ""
    assert "SERVING" in run("health")
    run("cluster scrub")
    assert "has no backup" in run.finds("backup status")
    run("transactions list --open")
    assert "no hanging" in run("transactions find-hanging")
    assert "leader" in run("quorum describe")
    run("quorum transfer")
    run.waits()


def _moving_and_settings(run: Operator, cluster: LocalCluster) -> None:
    run("topics create orders --replica-assignment 1:2:3,1:2:3")
    assert "orders" in run("topics list --bootstrap HOST:PORT", **{"HOST:PORT": cluster.bootstrap})
    run("local pause 4")
    run("topics reassign orders --partition 1 --replicas 4,2,3")
    assert "0 of 1" in run("topics reassignments")
    run("topics reassign orders --partition 1 --cancel")
    run("local resume 4")
    run.waits()
    run("topics reassign orders --move-off 1")
    run("topics reassign --move-off 1 --wait")
    run("topics elect")
    run("topics create prices --replica-assignment 1:2:3 --config cleanup.policy=compact")
    run("topics delete prices")
    run("groups reset-offsets billing --topic orders --to-earliest --execute")
    assert "billing" in run("groups describe GROUP", GROUP="billing")
    assert "billing" in run("groups describe --all-groups")
    assert "was not paused" in run("groups resume GROUP", GROUP="billing")
    run("scheduled list TOPIC", TOPIC="orders")
    run("topics alter __consumer_offsets --config segment.bytes=1048576 --config delete.retention.ms=600000")
    run("topics configs orders --set retention.ms=3600000")
    assert "log.retention.ms" in run("cluster configs")
    run("cluster configs --set log.retention.ms=3600000")
    assert "3600000" in run("cluster configs --broker 2")
    run("cluster configs --broker 2 --unset log.retention.ms")
    run("kafka-configs", f"--bootstrap-server {cluster.nodes[0].kafka} --broker 1 --describe")


def _retention(run: Operator) -> None:
    assert "keeps all records" not in run("topics create clicks --config retention.ms=604800000")
    run("topics alter clicks --config retention.bytes=10737418240")
    run("topics trim", "clicks --offset latest --yes")
    run("topics alter orders --partitions 12", orders="clicks")
    run("topics trim jobs --finished", jobs="clicks")
    run("topics alter jobs --config retention.finished.ms=3600000", jobs="clicks")
    run("cluster check --wait 2m")
    run("topics delete clicks")
    run("cluster configs --set log.retention.ms=2592000000")
    run("groups delete --prefix test- --idle-for 30d")
    assert "billing" in run("groups list")
    run("cluster configs --set cluster.defaults=ottla")


def _a_slow_move(run: Operator, cluster: LocalCluster, tmp_path: Path) -> None:
    moves = tmp_path / "moves.json"
    moves.write_text(example("runbook/moves"), encoding="utf-8")
    here = {"127.0.0.1:19291": cluster.nodes[0].kafka, "moves.json": str(moves)}
    tool = "kafka-reassign-partitions --bootstrap-server 127.0.0.1:19291 --reassignment-json-file moves.json"
    run(f"{tool} --execute --throttle 50000000", **here)
    run.waits()
    run(f"{tool} --verify", **here)


def _dead_letters(run: Operator, cluster: LocalCluster) -> None:
    # Dead letters of different partitions have no order, so send key 0 alone to make it the first.
    asyncio.run(_give_up(cluster.bootstrap, "0"))
    asyncio.run(_give_up(cluster.bootstrap, "123"))
    assert "TimeoutError" in run("dead-letters list billing")
    assert "TimeoutError" in run("dead-letters list GROUP", GROUP="billing")
    assert "the bank is down" in run("dead-letters show billing 0")
    assert "was not changed" in run("dead-letters edit billing 0")
    assert "1 dead letter " in run("dead-letters redrive billing 0")
    assert "1 dead letter " in run("dead-letters redrive billing --exception Timeout", "--key 1")
    assert "2 dead letters " in run("dead-letters discard billing --topic orders", "--yes")
    assert "orders-" in run("retries list GROUP", GROUP="billing")


async def _give_up(bootstrap: str, keys: str) -> None:
    """Send one order per key; each becomes a dead letter of the group billing."""
    app, calls = App("billing", bootstrap=bootstrap), asyncio.Semaphore(0)

    @app.listen("orders", retry=Retry(non_retryable=TimeoutError))
    async def charge(_order: bytes) -> None:
        calls.release()
        raise TimeoutError("the bank is down")

    async with app, asyncio.timeout(LIMIT_S):
        for key in keys:
            await app.send("orders", b"", key=key)
        for _ in keys:
            await calls.acquire()


def _an_unclean_election(run: Operator, cluster: LocalCluster) -> None:
    run("topics create risky --replica-assignment 4:3 --config min.insync.replicas=1")
    run("local stop 3")
    run("local kill 4")
    run("local start 3")
    assert "risky" in run.finds("topics describe --unavailable")
    assert "elected" in run("topics elect risky:0 --unclean", "--yes")
    run("topics elect --unclean", "risky --yes")
    run("local start 4")
    run.waits()


def _fewer_and_more_nodes(run: Operator, cluster: LocalCluster) -> None:
    run("topics reassign --move-off 4 --wait")
    run("quorum remove 4")
    run("local stop 4")
    run("cluster unregister 4")
    run("local start 4")
    run("quorum add 4")
    run("topics reassign --replication-factor 3 --wait")
    run.waits()
    run("topics alter orders --config min.insync.replicas=2")
    run("topics alter __consumer_offsets --config min.insync.replicas=2")
    assert "replicas to copy" in run("cluster rebalance --dry-run")
    assert "replicas to copy" in run("cluster rebalance --throttle 50000000")
    assert '"copied_replicas": 0' in run("cluster rebalance --json")
    assert "metadata level 9" in run("cluster describe")
    run("cluster raise-level 9")


def _a_lost_majority(run: Operator, cluster: LocalCluster) -> None:
    run("local stop 3")
    run("topics create late --replica-assignment 1:2,2:1")
    run("produce late", stdin="".join(f"{number}\n" for number in range(9)))
    run("local down")
    node3 = {"node3.toml": str(cluster.node(3).config)}
    assert "term" in run("quorum recover --config node3.toml --look", **node3)
    assert "only voter" in run("quorum recover --config node3.toml", "--yes", **node3)
    run("local start 3")
    _stray_logs(run, cluster)


def _stray_logs(run: Operator, cluster: LocalCluster) -> None:
    """Node 3 has never heard of the topic `late`."""
    for node_id in (1, 2, 4):
        cluster.start(node_id)
        assert processes.wait_gone(cluster.node(node_id), LIMIT_S), "it was left behind"
        cluster.start(node_id)
    asyncio.run(cluster.wait_serving([1, 2, 3, 4]))
    late = {"orders": "late"}
    found = run("cluster check --wait 30s", **{"30s": f"{LIMIT_S}s"})
    assert "`ottla stray-logs restore late` restores records" in found
    assert run("stray-logs list").count("late") == 4
    assert "9 records" in run("stray-logs restore orders", **late)
    assert run("consume late --from-beginning --exit").split() == [str(each) for each in range(9)]
    assert "already has records" in run.finds("stray-logs restore late")
    assert "late-again" in run("stray-logs restore late --into late-again")
    run("stray-logs delete orders", "--yes", **late)
    assert "there are no stray logs" in run("stray-logs list")
    assert run("cluster check").startswith("healthy")
