"""A cluster changes to TLS, and renews its certificates, while clients write."""

import asyncio
import itertools
import signal
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

import confluent_kafka
import pytest

from ottla import Admin, ClientConfig, Consumer, Producer
from ottla.certificates.peer_names import PeerName
from ottla.local import processes
from tests.integration.security.tls_cluster import MUTUAL_TLS, TLS_FOR_ALL, TLS_FOR_CLIENTS, TlsCluster
from tests.support.certificates import certificate_in, client_context
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

MIGRATION = {"peer.tls.migration": "true"}
ROTATIONS = 100


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[TlsCluster]:
    made = TlsCluster(tmp_path, 3)
    try:
        yield made
    finally:
        made.local.down()


class Writer:
    """Writes numbers to a topic of its own, one after the other. Any error ends it."""

    def __init__(self, topic: str, bootstrap: str | ClientConfig) -> None:
        self._topic = topic
        self._bootstrap = bootstrap
        self.acknowledged_s: list[float] = []
        self.began = asyncio.Event()
        self.stops = False

    async def write_and_verify(self) -> None:
        async with Admin(self._bootstrap) as admin, Producer(self._bootstrap, linger_ms=0) as producer:
            await admin.create_topic(self._topic, partitions=3)
            while not self.stops:
                number = len(self.acknowledged_s)
                await producer.send_and_wait(self._topic, b"%d" % number, partition=number % 3)
                self.acknowledged_s.append(time.perf_counter())
                self.began.set()
                await asyncio.sleep(0.01)
        found: list[int] = []
        async with Consumer(self._bootstrap) as consumer:
            consumer.assign(await consumer.partitions_of(self._topic))
            while len(found) < len(self.acknowledged_s):
                found += [int(each.value or b"") for each in await consumer.poll(0.1)]
        assert sorted(found) == list(range(len(self.acknowledged_s)))

    def longest_gap_s(self, since_s: float) -> float:
        return max(later - earlier for earlier, later in itertools.pairwise(self.acknowledged_s) if later > since_s)


async def restart(cluster: TlsCluster, node_id: int) -> None:
    """Restart a node, and wait until all replicas are in sync again."""
    await asyncio.to_thread(cluster.local.stop, node_id)
    cluster.local.start(node_id)
    await cluster.local.wait_serving([node_id], LIMIT_S)
    async with Admin(cluster.local.bootstrap) as admin:
        while True:
            if all(len(each.isr) == 3 for topic in await admin.topics() for each in topic.partitions):
                return
            await asyncio.sleep(0.05)


def test_a_cluster_changes_from_plain_text_to_mutual_tls_by_rolling_restarts(cluster: TlsCluster) -> None:
    steps = {
        "TLS for clients; peers connect both ways": TLS_FOR_CLIENTS | MIGRATION,
        "peers listen with TLS": TLS_FOR_ALL | MIGRATION,
        "mutual TLS only": MUTUAL_TLS,
    }
    started = cluster.local.start_stopped()

    async def run() -> None:
        await cluster.local.up(started)
        writers = [Writer("plain", cluster.local.bootstrap)]
        async with asyncio.timeout(3 * LIMIT_S), asyncio.TaskGroup() as tasks:
            for number, (name, settings) in enumerate(steps.items()):
                if number == 1:
                    writers.append(Writer("secured", cluster.client()))
                if not writers[-1].began.is_set():
                    tasks.create_task(writers[-1].write_and_verify())
                    await writers[-1].began.wait()
                began_s = time.perf_counter()
                cluster.configure(settings)
                for node_id in (1, 2, 3):
                    await restart(cluster, node_id)
                print(f"{name}: longest gap {max(each.longest_gap_s(began_s) for each in writers):.3f} s")
            for each in writers:
                each.stops = True

    asyncio.run(run())


async def until_served(address: str, context: ssl.SSLContext, name: str, file: Path) -> None:
    """Connect again and again until the listener has the certificate of the file. No handshake may fail."""
    host, _, port = address.rpartition(":")
    context.set_alpn_protocols(["h2"])
    while True:
        _, writer = await asyncio.open_connection(host, int(port), ssl=context, server_hostname=name)
        served = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.transport.abort()
        if served == certificate_in(file):
            return
        await asyncio.sleep(0.01)


async def until_renewed(cluster: TlsCluster, node_id: int, *, all_listeners: bool) -> None:
    """Wait for the peer listener, which a node renews last."""
    certs = cluster.certs
    peer, name = cluster.local.node(node_id).addresses()["PEER"], str(PeerName("ottla", node_id))
    await until_served(peer, client_context(certs.peer_ca, certs.peer_file(1)), name, certs.peer_file(node_id))
    for address in (cluster.grpc[node_id], cluster.kafka[node_id]) if all_listeners else ():
        context = client_context(certs.ca, certs.create_client("anna"))
        await until_served(address, context, "localhost", certs.node_file(node_id))


def test_certificates_are_renewed_100_times_without_a_client_error(cluster: TlsCluster) -> None:
    cluster.configure(MUTUAL_TLS)
    started = cluster.local.start_stopped()
    anna, errors = cluster.client_settings["ssl.keystore.location"], list[object]()
    settings = {"ssl.ca.location": str(cluster.certs.ca), "ssl.certificate.location": anna, "ssl.key.location": anna}

    async def run() -> None:
        await cluster.local.up(started)
        async with Admin(cluster.client()) as admin:
            await admin.create_topic("kafka", partitions=3)
        kafka = confluent_kafka.Producer(
            {"bootstrap.servers": cluster.kafka[1], "security.protocol": "SSL", "error_cb": errors.append, **settings}
        )
        writer = Writer("sdk", cluster.client())
        async with asyncio.timeout(3 * LIMIT_S), asyncio.TaskGroup() as tasks:
            tasks.create_task(writer.write_and_verify())
            await writer.began.wait()
            for number in range(ROTATIONS):
                kafka.produce("kafka", b"x", partition=number % 3, on_delivery=lambda error, _: errors.append(error))
                await asyncio.to_thread(cluster.certs.renew_all, authorities=number % 10 == 0)
                # The first time, the nodes must notice the files by themselves.
                for node in cluster.local.nodes if number else ():
                    processes.send(node, signal.SIGHUP)
                for node_id in (1, 2, 3):
                    await until_renewed(cluster, node_id, all_listeners=number % 3 + 1 == node_id)
            assert await asyncio.to_thread(kafka.flush, LIMIT_S) == 0
            assert errors == ROTATIONS * [None]
            kafka.close()
            print(f"{len(writer.acknowledged_s)} records, longest gap {writer.longest_gap_s(0):.3f} s")
            # The nodes connect to each other with the last certificates.
            await restart(cluster, 2)
            writer.stops = True

    asyncio.run(run())
    assert not any("not reloaded" in node.log.read_text(encoding="utf-8") for node in cluster.local.nodes)
