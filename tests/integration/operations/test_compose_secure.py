"""deploy/compose/secure.yml: one command gives a secure cluster, and the host gets the files to connect."""

import asyncio
import json
import shutil
import ssl
import stat
import urllib.error
import urllib.request
from base64 import b64encode
from pathlib import Path
from typing import Any

import confluent_kafka
import pytest

import ottla
import ottla.sync
from tests.integration.groups_lab import until
from tests.integration.operations.compose import ROOT, Compose, removed_afterwards
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker", "compose-v2"), pytest.mark.timeout(900)]

HOST = "127.0.0.29"
SECURE = ROOT / "deploy/compose/secure.yml"
PROMETHEUS = shutil.which("prometheus")
# Tests cannot pull images. This machine's Prometheus runs with the user, the secret and the volumes of the real one.
# Grafana, and Prometheus if it is not installed, are replaced by idle processes.
IDLE = "{image: ottla, init: true, healthcheck: {disable: true}, entrypoint: [sleep, infinity]}"
LOCAL_PROMETHEUS = f"""
    image: ottla
    user: nobody
    healthcheck: {{disable: true}}
    entrypoint: [/prometheus-program, --config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/tmp/data]
    volumes: ["{PROMETHEUS}:/prometheus-program:ro"]
"""
STAND_INS = f"""
services:
  grafana: {IDLE}
  prometheus: {LOCAL_PROMETHEUS if PROMETHEUS else IDLE}
"""
CHAOS = f"""
seconds = 8
workload = {{ rate = 5, producers = ["publish", "kafka"], groups = [["kafka"], ["consume"]], kafka_offset_clients = 1 }}
transactions = {{ processors = ["kafka"], readers = ["kafka"], rate = 1 }}
guarantees = {{ downtime_seconds = {LIMIT_S} }}
faults = [{{ kinds = ["isolate"], roles = ["leader"], at = 0, until_failover = true }}]
"""


def status_of(path: str, ca: Path, login: str = "") -> int:
    headers = {"Authorization": f"Basic {b64encode(login.encode()).decode()}"} if login else {}
    request = urllib.request.Request(f"https://{HOST}:19391{path}", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=LIMIT_S, context=ssl.create_default_context(cafile=ca)) as page:
            return int(page.status)
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


def test_one_command_gives_a_secure_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clients = tmp_path / "clients"
    monkeypatch.setenv("OTTLA_CLIENTS", str(clients))
    (tmp_path / "prometheus.yml").write_text(STAND_INS, encoding="utf-8")
    files = [ROOT / "deploy/compose/monitoring.yml", SECURE, tmp_path / "prometheus.yml"]
    with removed_afterwards(Compose("ottla-secure", HOST, overrides=files)) as compose:
        compose("up", "-d", "--wait")
        assert f"OTTLA_CLIENT_CONFIG={clients}/admin.toml" in compose("logs", "users").decode()
        assert {stat.S_IMODE(each.stat().st_mode) for each in clients.glob("[!.]*")} == {0o600}
        assert (clients / ".gitignore").exists()
        assert {each.stat().st_uid for each in clients.iterdir()} == {SECURE.stat().st_uid}
        _clients_on_both_sides(compose, clients)

        assert status_of("/readyz", clients / "ca.pem") == 200
        assert status_of("/metrics", clients / "ca.pem") == 401
        assert status_of("/", clients / "ca.pem") == 200
        assert status_of("/api/v1/session", clients / "ca.pem") == 401
        password = compose("run", "--rm", "-T", "--entrypoint", "cat", "certs", "/secrets/prometheus/password").decode()
        assert status_of("/metrics", clients / "ca.pem", f"prometheus:{password}") == 200
        secrets = compose("exec", "-T", "node1", "ls", "/etc/ottla/secrets").decode().split()
        assert not [each for each in secrets if each.endswith(".key")]
        audit = b"".join(compose("exec", "-T", f"node{each}", "cat", "audit/audit.log") for each in (1, 2, 3))
        assert "acl_created" in {json.loads(line)["event"] for line in audit.splitlines()}

        before = ssl.get_server_certificate((HOST, 19391))
        compose("run", "--rm", "-T", "certs", "renew")
        asyncio.run(_until_changed(before))
        assert "orders" in compose.ottla(2, "topics list")
        if PROMETHEUS:
            asyncio.run(until(_all_nodes_are_scraped, "Prometheus has scraped both pages of three nodes"))
        _a_chaos_test_logs_in(compose, tmp_path)
        _a_start_without_the_file_is_refused(compose)


def _a_chaos_test_logs_in(secure: Compose, folder: Path) -> None:
    (folder / "secure.toml").write_text(CHAOS, encoding="utf-8")
    chaos = Compose(secure.project, HOST, overrides=[ROOT / "deploy/compose/chaos.yml"])
    arguments = "run", "/test/secure.toml", "--yes", "--out", "/test/report"
    assert b"PASS" in chaos("run", "--rm", "-T", "--volume", f"{folder}:/test", "chaos", *arguments)


def _a_start_without_the_file_is_refused(secure: Compose) -> None:
    plain = Compose(secure.project, HOST)
    secure("kill", "node1", "node2", "node3")
    with pytest.raises(AssertionError, match=r"unhealthy|exited"):
        plain("up", "-d", "--wait")
    assert b"last ran with logins and an authorizer" in plain("logs")
    secure("up", "-d", "--wait")
    assert "apple" in secure.ottla(3, "consume orders --from-beginning --exit")


def _all_nodes_are_scraped() -> bool:
    with urllib.request.urlopen("http://127.0.0.1:19490/api/v1/targets", timeout=LIMIT_S) as page:
        targets = json.load(page)["data"]["activeTargets"]
    return len({each["scrapeUrl"] for each in targets if each["health"] == "up"}) == 6


def _clients_on_both_sides(compose: Compose, clients: Path) -> None:
    with ottla.sync.Admin(ottla.ClientConfig.from_file(clients / "admin.toml")) as admin:
        admin.create_topic("orders", partitions=1)
    lines = (clients / "admin.librdkafka.conf").read_text(encoding="utf-8").splitlines()
    settings: dict[str, Any] = dict(line.split("=", 1) for line in lines)
    producer = confluent_kafka.Producer(settings)
    producer.produce("orders", b"apple")
    assert producer.flush(LIMIT_S) == 0
    assert "apple" in compose.ottla(1, "consume orders --from-beginning --max-messages 1 --bootstrap ottla:9090")


async def _until_changed(certificate: str) -> None:
    async with asyncio.timeout(LIMIT_S):
        while await asyncio.to_thread(ssl.get_server_certificate, (HOST, 19391)) == certificate:  # noqa: ASYNC110
            await asyncio.sleep(0.2)
