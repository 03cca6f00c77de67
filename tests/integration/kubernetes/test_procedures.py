"""The procedures of the page on Kubernetes, with a real control plane and real nodes, while producers write."""

import asyncio
import json
import os
import signal
import ssl
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import confluent_kafka
import httpx
import pytest
import yaml

from tests.integration.kubernetes.cluster import MANIFESTS, KubernetesCluster, in_own_namespaces, kubernetes_cluster
from tests.integration.kubernetes.control_plane import CORE, wait_until
from tests.integration.kubernetes.kubelet import BROKEN_TAG, MACHINES
from tests.integration.kubernetes.volumes import CLAIMS
from tests.integration.load import Load
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("kubernetes", "network-namespaces")]

SERVICE = "ottla.ottla.svc"
PODS = ("ottla-1", "ottla-2", "ottla-3")
BACKLOG_MB = 500
WAITING = "waiting to stop"


@contextmanager
def installed_cluster(folder: Path) -> Iterator[KubernetesCluster]:
    with kubernetes_cluster(folder) as cluster:
        cluster.follow("preparing")
        cluster.follow("installing")
        yield cluster


@contextmanager
def nothing_lost() -> Iterator[set[str]]:
    """Write to `orders` during the block. All records must be acknowledged, and be there once and in order.

    Yields the acknowledged values.
    """
    started: Future[Load] = Future()
    stop = threading.Event()

    async def write_and_check() -> None:
        load = Load(f"{SERVICE}:9090", "orders", rate=50)
        async with load.running():
            await load.more_acks()
            started.set_result(load)
            await asyncio.to_thread(stop.wait)
            await load.more_acks()
        await load.check()

    with ThreadPoolExecutor() as threads:
        writing = threads.submit(asyncio.run, write_and_check())
        try:
            yield started.result(LIMIT_S).acked
        finally:
            stop.set()
            writing.result()


@contextmanager
def no_write_refused(cluster: KubernetesCluster) -> Iterator[None]:
    """Write to `unretried` during the block. The SDK would retry a refused write silently; this producer does not."""
    cluster.run("kubectl exec ottla-1 -- ottla topics create unretried --partitions 3")
    producer = confluent_kafka.Producer({"bootstrap.servers": f"{SERVICE}:9092", "acks": "all", "retries": 0})
    results: Counter[str] = Counter()
    stop = threading.Event()

    def count(error: confluent_kafka.KafkaError | None, _: confluent_kafka.Message) -> None:
        results[error.name() if error else "acknowledged"] += 1

    def write() -> None:
        while not stop.wait(0.05):
            for partition in range(3):
                producer.produce("unretried", b"", partition=partition, on_delivery=count)
            producer.poll(0)
        assert producer.flush(LIMIT_S) == 0

    with ThreadPoolExecutor() as threads:
        writing = threads.submit(write)
        try:
            yield
        finally:
            stop.set()
        writing.result()
    print(f"writes without retries: {dict(results)}")
    assert results["acknowledged"]
    assert not [name for name in results if name.startswith("NOT_ENOUGH_REPLICAS")], results


def assert_orderly_stops(cluster: KubernetesCluster, *names: str) -> None:
    """Check that exactly these pods have ended after a deletion, and that each node exited by itself."""
    ended = [(worker.name, worker.exit_code) for worker in cluster.kubelet.workers.values()]
    assert sorted(pod for pod in ended if pod[1] is not None) == [(name, 0) for name in sorted(names)]
    assert not any(worker.restarts for worker in cluster.kubelet.workers.values())


def volume_of(cluster: KubernetesCluster, pod: str) -> Path:
    uid: str = cluster.api.get(f"{CLAIMS}/data-{pod}")["metadata"]["uid"]
    return cluster.folder / "volumes" / uid


def stored_mb(cluster: KubernetesCluster, pod: str) -> float:
    """Return the size of a node's replicas of `unretried`."""
    return sum(file.stat().st_size for file in volume_of(cluster, pod).glob("**/unretried-*/*.log")) / 1e6


def images(cluster: KubernetesCluster) -> list[str]:
    return [pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in cluster.api.items(f"{CORE}/pods")]


@in_own_namespaces
def test_scaling_and_growing_volumes_restart_no_other_node_and_data_outlasts_an_uninstall(tmp_path: Path) -> None:
    with installed_cluster(tmp_path) as cluster:
        with nothing_lost() as acknowledged, no_write_refused(cluster):
            cluster.follow("growing-the-volumes")
            cluster.follow("adding-nodes")
            claims = cluster.api.items(CLAIMS)
            assert [claim["status"]["capacity"]["storage"] for claim in claims] == ["50Gi"] * 5
            cluster.follow("removing-a-node")
            output = cluster.follow("removing-a-node", {"count: 4": "count: 3", "-5": "-4", " 5": " 4"})
            assert "3 nodes are up" in output
        assert_orderly_stops(cluster, "ottla-4", "ottla-5")

        cluster.follow("uninstalling")
        assert_orderly_stops(cluster, *PODS, "ottla-4", "ottla-5")
        cluster.follow("installing", {"topics create orders --partitions 6": "topics describe orders"})
        stored = cluster.run("kubectl exec ottla-1 -- ottla consume orders --from-beginning -e")
        assert acknowledged == set(stored.split())


@in_own_namespaces
def test_a_drain_and_a_lost_machine_do_not_interrupt_writes(tmp_path: Path) -> None:
    with installed_cluster(tmp_path) as cluster, nothing_lost(), no_write_refused(cluster):
        drained = cluster.kubelet.latest_worker("ottla-2")
        cluster.follow("draining-a-machine")
        assert_orderly_stops(cluster, "ottla-2")
        lost = cluster.kubelet.latest_worker("ottla-2")
        assert lost.machine != drained.machine

        lost.power_off.set()
        # With no machine to move to, the new pod stays pending, as it does when its local volume is lost.
        cluster.run(f"kubectl cordon {' '.join(MACHINES)}")
        cluster.follow("losing-a-machine")
        cluster.run("kubectl wait pod/ottla-2 --for create --timeout 2m")
        lost_volume = volume_of(cluster, "ottla-2")
        uncordon = "kubectl uncordon --selector kubernetes.io/hostname"
        cluster.follow("losing-a-volume", {"--for create": f"--for create; {uncordon}"})
        assert volume_of(cluster, "ottla-2") != lost_volume


@in_own_namespaces
def test_a_broken_image_stops_after_one_pod_and_a_good_one_repairs_it(tmp_path: Path) -> None:
    with installed_cluster(tmp_path) as cluster, nothing_lost(), no_write_refused(cluster):
        cluster.follow("upgrading", {"0.8.0": BROKEN_TAG, "kubectl rollout status": "exit #"})
        wait_until(lambda: cluster.kubelet.latest_worker("ottla-3").restarts >= 5, "the broken pod keeps restarting")
        assert images(cluster) == ["0.7.0", "0.7.0", BROKEN_TAG]
        assert [worker.name for worker in cluster.kubelet.workers.values() if worker.is_terminating] == ["ottla-3"]

        cluster.follow("upgrading")
        assert images(cluster) == ["0.8.0"] * 3


@in_own_namespaces
def test_a_rollout_of_new_settings_outlasts_stale_dns_answers(tmp_path: Path) -> None:
    with installed_cluster(tmp_path) as cluster, nothing_lost(), no_write_refused(cluster):
        cluster.dns.cache_s = 30
        description = json.loads(cluster.run("kubectl exec ottla-1 -- ottla cluster describe --json"))
        cluster.follow("changing-settings", {"YOUR-CLUSTER-ID": description["cluster_id"]})
        assert_orderly_stops(cluster, *PODS)
        cluster.follow("how-pods-restart")
        assert all(cluster.kubelet.latest_worker(name).log.read_text().startswith("{") for name in PODS)


@in_own_namespaces
def test_the_pods_get_the_credentials_of_a_bucket(tmp_path: Path) -> None:
    with installed_cluster(tmp_path) as cluster:
        (cluster.folder / "bucket.env").write_text("AWS_SECRET_ACCESS_KEY=hunter2\n")
        cluster.follow("backups")
        assert cluster.run("kubectl exec ottla-1 -- printenv AWS_SECRET_ACCESS_KEY") == "hunter2\n"


@in_own_namespaces
def test_a_rollout_and_a_drain_wait_for_a_node_that_catches_up(tmp_path: Path) -> None:
    with installed_cluster(tmp_path) as cluster, nothing_lost(), no_write_refused(cluster):
        first, _, third = map(cluster.kubelet.latest_worker, PODS)
        cluster.run(f"kubectl cordon {' '.join(MACHINES)}; kubectl drain {first.machine}")
        cluster.run(f"kubectl exec ottla-2 -- ottla bench produce --topic unretried -n {BACKLOG_MB}000 --size 1000")

        with ThreadPoolExecutor() as threads:
            drain = threads.submit(cluster.run, f"kubectl drain {cluster.kubelet.latest_worker('ottla-2').machine}")
            rollout = threads.submit(cluster.follow, "upgrading")
            # The disruption budget holds back the drain, but only the node itself holds back the rollout.
            wait_until(lambda: WAITING in third.log.read_text() or third.exit_code is not None, "node 3 gets SIGTERM")
            assert stored_mb(cluster, "ottla-1") < 1
            cluster.run(f"kubectl uncordon {first.machine} {third.machine}")
            wait_until(lambda: cluster.kubelet.latest_worker("ottla-1").is_ready, "node 1 is ready")
            assert stored_mb(cluster, "ottla-1") >= BACKLOG_MB
            drain.result()
            cluster.run(f"kubectl uncordon {' '.join(MACHINES)}")
            rollout.result()
        assert images(cluster) == ["0.8.0"] * 3
        assert {worker.exit_code for worker in cluster.kubelet.workers.values()} == {0, None}
        cluster.run("kubectl exec ottla-1 -- ottla cluster check --nodes 3 --wait 60s")


@in_own_namespaces
def test_a_node_that_cannot_be_spared_waits_until_its_grace_period_ends(tmp_path: Path) -> None:
    with installed_cluster(tmp_path) as cluster:
        second = cluster.kubelet.latest_worker("ottla-2")
        cluster.run(f"kubectl cordon {' '.join(MACHINES)}; kubectl delete pod ottla-3")
        cluster.run("kubectl delete pod ottla-2 --wait=false")
        wait_until(lambda: WAITING in second.log.read_text(), "node 2 waits")
        cluster.run("kubectl delete pod ottla-2 --grace-period=1")
        assert second.exit_code == -signal.SIGKILL


@in_own_namespaces
def test_tls_logins_renewal_and_access_from_outside(tmp_path: Path) -> None:
    with kubernetes_cluster(tmp_path) as cluster:
        for procedure in ("preparing", "tls-and-logins", "installing", "prometheus"):
            cluster.follow(procedure)
        trust = ssl.create_default_context(cafile=tmp_path / "ottla-certs/ca.pem")
        login = ("prometheus", (tmp_path / "prometheus.password").read_text())
        monitor = yaml.safe_load((tmp_path / MANIFESTS / "overlays/pod-monitor/pod-monitor.yaml").read_text())
        with httpx.Client(verify=trust, base_url=f"https://{SERVICE}:8080", timeout=LIMIT_S) as client:
            for endpoint in monitor["spec"]["podMetricsEndpoints"]:
                assert client.get(endpoint["path"]).status_code == httpx.codes.UNAUTHORIZED
                client.get(endpoint["path"], params=endpoint.get("params"), auth=login).raise_for_status()

        (tmp_path / "admin.toml").write_text(
            '"ssl.truststore.location" = "ottla-certs/ca.pem"\n'
            '"sasl.username" = "admin"\n"sasl.password.location" = "admin.password"\n'
        )
        os.environ["OTTLA_CLIENT_CONFIG"] = str(tmp_path / "admin.toml")
        with nothing_lost():
            cluster.follow("renewing-certificates")
            renewed, address = (tmp_path / "ottla-certs/node1.pem").read_text(), ("ottla-1.ottla-nodes.ottla.svc", 8080)
            wait_until(lambda: ssl.get_server_certificate(address) in renewed, "node 1 has loaded its certificate")
            assert_orderly_stops(cluster)
            cluster.follow("access-from-outside")
        assert_orderly_stops(cluster, *PODS)

        outside = "--client-config admin.toml --bootstrap ottla-external.example.org:9091"
        assert "ottla-3.example.org:9091" in cluster.run(f"ottla cluster describe {outside}")
        cluster.run(f"ottla cluster check {outside} --wait 60s")
        kafka = "--bootstrap-server ottla-external.example.org:9093"
        assert "orders" in cluster.run(f"OTTLA_CLIENT_CONFIG=admin.toml ottla kafka-topics {kafka} --list")
        httpx.get("https://ottla-external.example.org:8081/metrics", verify=trust, auth=login).raise_for_status()
