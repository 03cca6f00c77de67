"""Runs the quick start of docs/operations/security.md, and then the other pages' examples for a secure cluster."""

import json
import os
import random
import re
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import ottla.sync
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.integration.node_logs import assert_quiet
from tests.support.examples import example, examples
from tests.support.prometheus import Prometheus
from tests.support.security_page import until
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")

REFUSALS = ("ottla: ", "denied: ")


class Terminal:
    """A shell in a new folder. The pages' ports become free ones."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._base = free_base_port(3, random.Random())
        (folder / "bin").mkdir()
        program = folder / "bin" / "ottla"
        program.write_text(f'#!/bin/sh\nPYTHONPATH="{ROOT}" exec "{sys.executable}" -m ottla "$@"\n')
        program.chmod(0o755)
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("OTTLA_")}
        self.environment |= {"PATH": f"{program.parent}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}

    @property
    def cluster(self) -> LocalCluster:
        return LocalCluster(self.folder / "ottla-data")

    def run(self, line: str, code: int = 0, stdin: str = "") -> str:
        if found := re.fullmatch(r"export (\w+)=(.*)", line):
            self.environment[found[1]] = found[2].replace("$PWD", str(self.folder))
            return ""
        if not (self.folder / "ottla-data").exists():
            line += f" --base-port {self._base}"
        done = subprocess.run(
            ["bash", "-c", self._with_own_ports(line)],
            cwd=self.folder,
            env=self.environment,
            input=self._with_own_ports(stdin),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode == code, f"{line}\n{done.stdout}"
        return done.stdout

    def _with_own_ports(self, text: str) -> str:
        return re.sub(r":(19[023]9\d)\b", lambda port: f":{int(port[1]) - 19090 + self._base}", text)

    def records(self) -> int:
        """Return the number of records in `orders`."""
        with ottla.sync.Consumer(self.cluster.admin_access()) as consumer:
            ends = consumer.offsets(dict.fromkeys(consumer.partitions_of("orders"), ottla.OffsetSpec.LATEST))
        return sum(each.offset for each in ends.values())


@pytest.fixture(scope="module")
def terminal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    """The state after the quick start, whose commands must print what the page shows."""
    made = Terminal(tmp_path_factory.mktemp("page"))
    try:
        for step in "".join(examples("security/quick-start/")).split("$ ")[1:]:
            line, _, shown = step.partition("\n")
            output = made.run(line, int(shown.startswith(REFUSALS)))
            print(f"$ {line}\n{output}", end="")
            assert re.fullmatch(".*".join(map(re.escape, shown.strip().split("..."))), output.strip(), re.DOTALL), line
        yield made
    finally:
        made.cluster.down()
    assert_quiet(node.log for node in made.cluster.nodes)


def test_only_the_owner_can_read_secrets_and_no_log_has_them(terminal: Terminal) -> None:
    password = terminal.cluster.security.password_file.read_bytes()
    files = [each for each in terminal.folder.rglob("*") if each.is_file()]
    with_password = {each for each in files if password in each.read_bytes()}
    assert {each.name for each in with_password} == {
        f"admin.{ending}" for ending in ("password", "toml", "properties", "librdkafka.conf")
    }
    private = {
        *with_password,
        terminal.folder / "anna.toml",
        *(it for it in files if b"PRIVATE KEY" in it.read_bytes()),
    }
    assert {stat.S_IMODE(each.stat().st_mode) for each in private} == {0o600}


@pytest.mark.parametrize("name", ["python/tls", "kafka/tls", "grpc/tls"])
def test_the_example_of_a_page_sends_a_record(terminal: Terminal, name: str) -> None:
    code = example(name)
    before = terminal.records()
    terminal.run(code) if name == "grpc/tls" else terminal.run(f"'{sys.executable}' -", stdin=code)
    assert terminal.records() == before + 1


def test_a_new_service_runs_with_the_rights_of_its_readme(terminal: Terminal) -> None:
    terminal.run("ottla new billing && cp billing/app.py .")
    commands = example("handlers/secure")
    assert f"```\n{commands}```" in (terminal.folder / "billing" / "README.md").read_text(encoding="utf-8")
    *preparations, start = commands.splitlines()
    for line in preparations:
        terminal.run(line)
    with ottla.sync.Producer(terminal.cluster.admin_access()) as producer:
        for amount in (0, 3):
            producer.send_and_wait("orders", json.dumps({"customer": "ann", "amount": amount}).encode(), key=b"ann")
    log = terminal.folder / "billing.log"
    with (
        log.open("w") as output,
        subprocess.Popen(
            ["env", *start.split()], cwd=terminal.folder, env=terminal.environment, stdout=output, stderr=output
        ) as service,
    ):
        try:
            until(lambda: "ann has paid 3" in log.read_text() or service.poll() is not None)
        finally:
            service.send_signal(signal.SIGTERM)
    assert service.returncode == 0, log.read_text()
    assert "not a valid amount" in terminal.run("ottla dead-letters list billing --json")


@pytest.mark.needs("prometheus")
def test_prometheus_logs_in(terminal: Terminal) -> None:
    cluster = terminal.cluster
    terminal.run("mkdir login && cp ottla-data/certs/ca.pem login && echo a-long-password > login/password")
    for line in example("security/prometheus").splitlines():
        terminal.run(line)
    config = (ROOT / "deploy/monitoring" / "prometheus.secure.yml").read_text(encoding="utf-8").replace("15s", "1s")
    for node in cluster.nodes:
        config = config.replace(f"node{node.node_id}:8080", node.http)
    prometheus = Prometheus(terminal.folder, config)
    try:
        until(lambda: prometheus.has('sum(up{job="ottla"}) == 3') and prometheus.has("kafka_brokers == 3"))
    finally:
        prometheus.stop()


@pytest.mark.parametrize("protocols", ["HTTP:SASL_SSL", ""])
def test_the_health_check_of_the_image_speaks_https(terminal: Terminal, protocols: str) -> None:
    """The protocols may also be in the node's file, which the check does not read."""
    settings = f"OTTLA_LISTENERS=HTTP://0.0.0.0:19391 OTTLA_LISTENER_SECURITY_PROTOCOL_MAP={protocols}"
    assert json.loads(terminal.run(f"{settings} {ROOT}/deploy/docker/ready"))["ready"]
    terminal.run("curl --fail --cacert ottla-data/certs/ca.pem https://127.0.0.1:19391/livez")


def test_local_commands_work_after_the_admins_password_has_changed(terminal: Terminal) -> None:
    terminal.run("ottla users rotate admin --generate --save-config ottla-data/clients/admin.toml")
    terminal.run("ottla local kill 2 && ottla local up --secure")
    assert "leader" in {each["role"] for each in json.loads(terminal.run("ottla local status --json"))}
    assert json.loads(terminal.run("ottla bench failover --rounds 1 --json"))["lost"] == 0
