"""`ottla server --nodes` with real processes, and the commands of docs/operations/hosts.md."""

import asyncio
import base64
import os
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError

import pytest

from ottla import Admin, sync
from ottla.cluster.host.supervision import PAUSES_S
from tests.integration.forked_hosts import OTTLA, ForkedHosts, until
from tests.integration.load import Load, full_isr, leader
from tests.support.examples import example
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

CERTS, GROW, REBALANCE, MOVE_OFF, SHRINK = re.findall(
    r"(?m)^ottla (?:server --config node.toml )?(.*)", example("hosts/more-nodes") + example("hosts/fewer-nodes")
)


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[ForkedHosts]:
    """One host that has not started yet."""
    with closing(ForkedHosts(tmp_path, 1)) as one_host:
        yield one_host


def ottla(command: str) -> str:
    words = [*OTTLA, *command.split()]
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=True, timeout=LIMIT_S).stdout


def members(hosts: ForkedHosts) -> tuple[set[int], set[int]]:
    """Return the registered nodes and the members of the quorum."""
    with sync.Admin(hosts.local.bootstrap) as admin:
        brokers, replicas = admin.describe_cluster().brokers, admin.describe_quorum().replicas
    return {broker.node_id for broker in brokers}, {replica.node_id for replica in replicas}


def test_a_node_grows_and_shrinks_as_the_page_says(hosts: ForkedHosts, tmp_path: Path) -> None:
    bootstrap = hosts.local.bootstrap
    hosts.start(1)
    hosts.until_ready()
    with sync.Admin(bootstrap) as admin, sync.Producer(bootstrap) as producer:
        admin.create_topic("orders", partitions=6)
        for partition in range(6):
            producer.send("orders", b"%d" % partition, partition=partition)
    hosts.stop(1)
    inodes = {path: path.stat().st_ino for path in tmp_path.glob("node1/orders-*/*.log")}

    hosts.start(1, GROW)
    hosts.until_ready()
    assert [path.stat().st_ino == inode for path, inode in inodes.items()] == [True] * 6
    ottla(f"{REBALANCE} --bootstrap {bootstrap}")
    hosts.stop(1)

    hosts.start(1, SHRINK)
    assert f"`ottla {MOVE_OFF}`" in hosts.error(1)
    hosts.start(1)
    hosts.until_ready()
    ottla(f"{MOVE_OFF} --bootstrap {bootstrap}")
    hosts.stop(1)
    hosts.start(1, SHRINK)
    until(lambda: "number of nodes stored" in hosts.log(1))
    assert members(hosts) == ({1}, {1})
    values = ottla(f"consume orders --from-beginning --max-messages 6 --bootstrap {bootstrap}")
    assert sorted(values.split()) == list("012345")
    hosts.stop(1)

    hosts.start(1, "--nodes 2")
    hosts.until_ready()
    assert members(hosts) == ({1, 102}, {1, 102})


def test_one_node_has_no_parent(hosts: ForkedHosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    hosts.start(1)
    hosts.until_ready()
    hosts.stop(1)
    assert "ottla.cluster.node" in hosts.log(1)
    assert "ottla.cluster.host" not in hosts.log(1)

    hosts.start(1, "--nodes auto")
    os.sched_setaffinity(hosts.parents[1].pid, {min(os.sched_getaffinity(0))})
    hosts.until_ready()
    assert int((tmp_path / "node1/.lock").read_text()) == hosts.parents[1].pid
    assert (tmp_path / "node1/nodes/count").read_text() == "1\n"


def test_killed_nodes_and_killed_parents_lose_nothing(tmp_path: Path) -> None:
    async def run(hosts: ForkedHosts) -> None:
        load = Load(hosts.local.bootstrap, "orders")
        async with Admin(hosts.local.bootstrap) as admin:
            await admin.create_topic("orders", assignments=[[102, 202, 302]])

            async def recovered() -> None:
                await asyncio.to_thread(hosts.until_ready)
                await load.more_acks()
                await full_isr(admin, "orders")

            async def kill_parents(*killed: int) -> None:
                for host in killed:
                    hosts.parents[host].kill()
                for host in killed:
                    await asyncio.to_thread(hosts.exit_code, host)
                    hosts.start(host)
                await recovered()

            async with load.running():
                await load.more_acks()
                for pid in hosts.pids(1).values():
                    os.kill(pid, signal.SIGKILL)
                await recovered()
                await kill_parents(await leader(admin, "orders") // 100)
                await kill_parents(1, 2, 3)
                await asyncio.to_thread(hosts.stop, 2)
                await load.more_acks()
        await load.check()

    with closing(ForkedHosts(tmp_path, 3)) as hosts:
        for host in (1, 2, 3):
            hosts.start(host, "--nodes 2")
        hosts.until_ready()
        asyncio.run(run(hosts))


def test_a_refused_start_gives_one_error_and_stores_nothing(hosts: ForkedHosts, tmp_path: Path) -> None:
    hosts.start(1, "--nodes 0")
    assert hosts.error(1).startswith("node 1 cannot start: --nodes is '0'")
    assert not (tmp_path / "node1/nodes").exists()


def test_a_port_in_use_names_its_node(hosts: ForkedHosts) -> None:
    port = hosts.base_port + 7
    with socket.create_server(("127.0.0.1", port)):
        hosts.start(1, "--nodes 3")
        assert re.match(f"node 103 cannot start: .*cannot listen on 127.0.0.1:{port}", hosts.error(1))


def test_a_node_that_keeps_dying_stops_its_host(hosts: ForkedHosts) -> None:
    hosts.start(1, "--nodes 2")
    killed = [0]
    for _ in range(len(PAUSES_S) + 1):
        until(lambda: hosts.pids(1).get(102, 0) not in killed)
        killed.append(hosts.pids(1)[102])
        os.kill(killed[-1], signal.SIGKILL)
    assert re.match(r"node 102 has ended 5 times in a row.*signal 9", hosts.error(1))


def test_a_secure_cluster_needs_certificates_that_name_all_nodes(tmp_path: Path) -> None:
    with closing(ForkedHosts(tmp_path, 2, secure=True)) as hosts:
        access, files = hosts.local.admin_access(), hosts.local.security
        hosts.start(1, "--nodes 2")
        assert re.match(r"node 102 cannot start: .*node-102.*--nodes-per-host", hosts.error(1))
        assert not (tmp_path / "node1/nodes").exists()

        ottla(f"{CERTS} --dir {files.certs}")
        for host in (1, 2):
            hosts.start(host, "--nodes 2")
        hosts.until_ready()
        hosts.parents[1].send_signal(signal.SIGHUP)
        with sync.Admin(access) as admin, sync.Producer(access) as producer:
            admin.create_topic("orders", assignments=[[102, 202]], configs={"min.insync.replicas": "2"})
            producer.send("orders", b"apple")
        assert "apple" in hosts.get(2, "/api/v1/topics/orders/messages", hosts.log_in(2))
        with pytest.raises(HTTPError, match="401"):
            hosts.get(1, "/metrics")
        login = {"Authorization": f"Basic {base64.b64encode(b'admin:' + files.password_file.read_bytes()).decode()}"}
        until(lambda: 'ottla_ready{node="102"} 1' in hosts.get(1, "/metrics", login))
        assert 'node="102"' in hosts.get(1, "/public_metrics", login)
        assert "node ended" not in hosts.log(1)
