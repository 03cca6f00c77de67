"""The compose file, as people use it: build, up, clients from both sides, a node killed."""

import asyncio
import json
import os
import re
import socket
import struct
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import confluent_kafka
import grpc.aio
import pytest

from ottla import Admin, Consumer, Producer
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2 import PublishRequest
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from ottla.wire.codec import encode
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tests.integration.load import full_isr, leader
from tests.integration.operations.compose import ROOT, Compose, docker, removed_afterwards
from tests.support.grpc_servers import OWN_CONNECTION
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker"), pytest.mark.timeout(900)]

PROJECT = "ottla-test"
LARGE = 55 << 20
KAFKA_HOST = "127.0.0.1:19291,127.0.0.1:19292,127.0.0.1:19293"
HOST = "127.0.0.1:19091,127.0.0.1:19092,127.0.0.1:19093"
INSIDE = "ottla:9090"


@pytest.fixture(scope="module")
def compose() -> Iterator[Compose]:
    with removed_afterwards(Compose(PROJECT)) as project:
        project("up", "-d")
        yield project


async def _values(bootstrap: str, topic: str, count: int) -> list[bytes]:
    async with Consumer(bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        found: list[bytes] = []
        async with asyncio.timeout(LIMIT_S):
            while len(found) < count:
                found += [record.value or b"" for record in await consumer.poll(LIMIT_S)]
        return found


def _kafka_values(topic: str, count: int) -> list[bytes]:
    """Read a topic's values through the Kafka listener that is published on the host."""
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": KAFKA_HOST, "group.id": "compose", "auto.offset.reset": "earliest"}
    )
    try:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        found = consumer.consume(count, timeout=LIMIT_S)
        return [each.value() or b"" for each in found]
    finally:
        consumer.close()


@pytest.mark.level("ci")
async def test_clients_on_both_sides_and_a_node_killed(compose: Compose) -> None:
    await compose.until("healthy", (1, 2, 3))
    async with Admin(HOST) as admin, Producer(HOST) as producer:
        await admin.create_topic("c", partitions=1, replication_factor=3, configs={"min.insync.replicas": "2"})
        for number in range(5):
            await producer.send_and_wait("c", b"%d" % number)
        inside = ("exec", "-T", "node1", "ottla", "produce", "c", "--bootstrap", INSIDE)
        await asyncio.to_thread(compose, *inside, stdin=b"5\n6\n")
        victim = await leader(admin, "c")
        await asyncio.to_thread(compose, "kill", f"node{victim}")
        for number in range(7, 12):
            await producer.send_and_wait("c", b"%d" % number)
        wanted = [b"%d" % number for number in range(12)]
        assert await _values(HOST, "c", 12) == wanted
        assert await asyncio.to_thread(_kafka_values, "c", 12) == wanted
        other = next(each for each in (1, 2, 3) if each != victim)
        seen = await asyncio.to_thread(
            compose,
            *("exec", "-T", f"node{other}", "ottla", "consume", "c", "--from-beginning", "-e"),
            *("--bootstrap", INSIDE),
        )
        assert seen.split() == wanted
        await asyncio.to_thread(compose, "up", "-d")
        await compose.until("healthy", (1, 2, 3))
        await full_isr(admin, "c")


def test_one_name_resolves_to_all_nodes(compose: Compose) -> None:
    asyncio.run(compose.until("healthy", (1, 2, 3)))
    lines = compose("exec", "-T", "node1", "getent", "ahostsv4", "ottla").decode().splitlines()
    template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    assert {line.split()[0] for line in lines} == {compose.inspect(node, template) for node in (1, 2, 3)}


def test_the_console_names_addresses_that_a_browser_reaches(compose: Compose) -> None:
    def get(url: str) -> bytes:
        with urllib.request.urlopen(url, timeout=LIMIT_S) as answer:
            return bytes(answer.read())

    asyncio.run(compose.until("healthy", (1, 2, 3)))
    session = json.loads(get("http://127.0.0.1:19391/api/v1/session"))
    urls = [each["url"] for each in session["nodes"]]
    assert (urls, session["lab_enabled"]) == ([f"http://127.0.0.1:1939{node}" for node in (1, 2, 3)], False)
    for url in urls:
        assert b"/static/app.js" in get(url)
        assert get(f"{url}/static/vendor/preact.js")
        assert url.encode() in compose("logs")
    lab = Compose(PROJECT, overrides=[ROOT / "deploy/compose/lab.yml"])
    assert lab("config").count(b"OTTLA_LAB_ENABLE") >= 3


CHAOS = """
seconds = 8
workload = { rate = 10, groups = [] }
faults = [{ kinds = ["KIND"], roles = ["leader"], at = 1, seconds = 3 }]
"""


@pytest.mark.parametrize("kind", ["kill", "pause", "restart", "isolate"])
def test_a_chaos_test_injects_faults_into_containers(compose: Compose, kind: str, tmp_path: Path) -> None:
    asyncio.run(compose.until("healthy", (1, 2, 3)))
    scenario = tmp_path / "scenario.toml"
    scenario.write_text(CHAOS.replace("KIND", kind), encoding="utf-8")
    options = "--compose", compose.command, "--yes", "--out", tmp_path / "report"
    done = subprocess.run(
        [sys.executable, "-m", "ottla", "chaos", "run", scenario, *options], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "despite 1 fault" in done.stdout


async def test_the_last_of_three_is_called_unhealthy_and_says_why(compose: Compose) -> None:
    await compose.until("healthy", (1, 2, 3))
    await asyncio.to_thread(compose, "kill", "node1", "node2")
    await compose.until("unhealthy", (3,))
    said = await asyncio.to_thread(compose.inspect, 3, "{{json .State.Health.Log}}")
    assert "nodes 1 and 2 do not answer" in said
    await asyncio.to_thread(compose, "start", "node1", "node2")
    await compose.until("healthy", (1, 2, 3))


async def test_one_variable_opens_the_cluster_to_its_network(compose: Compose) -> None:
    """127.0.0.2 stands for the address by which other machines know this one."""

    compose.host = other = "127.0.0.2"
    try:
        await asyncio.to_thread(compose, "up", "-d")
        await compose.until("healthy", (1, 2, 3))
        bootstrap = f"{other}:19092"
        async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
            told = [f"{each.host}:{each.port}" for each in (await admin.describe_cluster()).brokers]
            assert told == [f"{other}:1909{node}" for node in (1, 2, 3)]
            await admin.create_topic("open", partitions=1, replication_factor=3)
            await producer.send_and_wait("open", b"x")
        facts = confluent_kafka.Consumer({"bootstrap.servers": f"{other}:19293", "group.id": "open"})
        found = facts.list_topics(timeout=LIMIT_S).brokers.values()
        facts.close()
        assert {f"{each.host}:{each.port}" for each in found} == {f"{other}:1929{node}" for node in (1, 2, 3)}
    finally:
        compose.host = "127.0.0.1"


def test_the_monitoring_file_goes_with_the_other(compose: Compose) -> None:
    """The images are third-party. Other tests check their configuration files with a real Prometheus."""
    both = ("-f", str(ROOT / "deploy/compose/monitoring.yml"), "config")
    names = set(compose(*both, "--services").decode().split())
    # Some releases of compose also list the nodes that start only on request.
    assert names - {"node4", "node5"} == {"node1", "node2", "node3", "prometheus", "grafana"}
    given = re.findall(r"/\S*/monitoring/[^:\s]+", compose(*both).decode())
    assert len(given) == 4
    assert [path for path in given if not Path(path).exists()] == []


def _large_fetch(topic: str) -> bytes:
    """A request for as much of partition 0 as there is."""
    partitions = (FetchPartition(partition=0, partition_max_bytes=LARGE),)
    request = FetchRequest(max_bytes=LARGE, topics=(FetchTopic(topic=topic, partitions=partitions),))
    frame = struct.pack(">hhih", 1, 4, 1, -1) + bytes(encode(request, 4, False))
    return struct.pack(">i", len(frame)) + frame


def test_twelve_large_readers_wait_and_nobody_is_killed(compose: Compose) -> None:
    """Unread responses could take 256 MB, regardless of the container's memory limit."""
    name = f"{PROJECT}-small"
    limits = ("--memory", "256m", "--memory-swap", "256m")
    docker("run", "-d", "--name", name, *limits, "-p", "9092:9092", "ottla")
    readers = []
    try:
        producer = confluent_kafka.Producer({"bootstrap.servers": "127.0.0.1:9092"})
        for _ in range(1000):
            producer.produce("large", os.urandom(100_000), partition=0)
            producer.poll(0)
            if len(producer) > 100:
                producer.flush(LIMIT_S)
        assert producer.flush(LIMIT_S) == 0
        for _ in range(12):
            reader = socket.create_connection(("127.0.0.1", 9092), LIMIT_S)
            reader.sendall(_large_fetch("large"))
            readers.append(reader)
        for reader in readers:
            (left,) = struct.unpack(">i", reader.recv(4, socket.MSG_WAITALL))
            assert left > 100_000
            while left:
                left -= len(reader.recv(min(left, 1 << 20)))
        assert docker("inspect", "-f", "{{.State.Running}} {{.RestartCount}}", name) == "true 0"
    finally:
        for reader in readers:
            reader.close()
        docker("rm", "-fv", name)


@pytest.mark.parametrize("connections", [1, 200])
def test_a_small_node_serves_a_burst_of_large_calls(compose: Compose, connections: int) -> None:
    """Together they are larger than the node's memory."""

    async def run() -> None:
        async with Admin("127.0.0.1:9090") as admin, AsyncExitStack() as channels:
            await admin.create_topic("burst", partitions=1)
            stubs: list[Any] = []
            for _ in range(connections):
                channel = await channels.enter_async_context(
                    grpc.aio.insecure_channel("127.0.0.1:9090", OWN_CONNECTION)
                )
                await channel.channel_ready()
                stubs.append(MessagingServiceStub(channel))
            sent = PublishRequest(topic="burst", records=[Record(value=os.urandom(900_000))])
            calls = [stubs[number % connections].Publish(sent, timeout=LIMIT_S) for number in range(200)]
            codes = {await call.code() for call in calls}
            assert {grpc.StatusCode.OK} <= codes <= {grpc.StatusCode.OK, grpc.StatusCode.UNAVAILABLE}

    name = f"{PROJECT}-burst"
    docker("run", "-d", "--name", name, "--memory", "256m", "--memory-swap", "256m", "-p", "9090:9090", "ottla")
    try:
        docker("exec", name, "ottla", "cluster", "check", "--wait", f"{LIMIT_S:.0f}s")
        asyncio.run(run())
        assert docker("inspect", "-f", "{{.State.Running}} {{.State.OOMKilled}}", name) == "true false"
    finally:
        docker("rm", "-fv", name)


def test_the_image_serves_the_hosts_clients_without_any_setting(compose: Compose) -> None:
    """As `docker run -p 127.0.0.1:9090:9090 -p 127.0.0.1:9092:9092 ottla`."""

    async def run() -> None:
        async with Admin("127.0.0.1:9090") as admin, Producer("127.0.0.1:9090") as producer:
            await admin.create_topic("alone", partitions=1)
            await producer.send_and_wait("alone", b"x")
        kafka = confluent_kafka.Consumer(
            {"bootstrap.servers": "127.0.0.1:9092", "group.id": "alone", "auto.offset.reset": "earliest"}
        )
        kafka.subscribe(["alone"])
        (found,) = await asyncio.to_thread(kafka.consume, 1, LIMIT_S)
        kafka.close()
        assert found.value() == b"x"

    name = f"{PROJECT}-alone"
    docker("run", "-d", "--name", name, "-p", "127.0.0.1:9090:9090", "-p", "127.0.0.1:9092:9092", "ottla")
    try:
        asyncio.run(run())
    finally:
        docker("rm", "-fv", name)


def test_the_health_of_a_node_without_an_http_listener_is_known_too(compose: Compose) -> None:
    name = f"{PROJECT}-earlier"
    chosen = "OTTLA_LISTENERS=GRPC://0.0.0.0:9095,KAFKA://0.0.0.0:9092,PEER://0.0.0.0:9190"
    docker("run", "-d", "--name", name, "-e", chosen, "ottla")
    try:
        deadline_s = time.perf_counter() + LIMIT_S
        while '"healthy"' not in (health := docker("inspect", "-f", "{{json .State.Health}}", name)):
            assert time.perf_counter() < deadline_s, health
            time.sleep(0.5)
    finally:
        docker("rm", "-fv", name)
