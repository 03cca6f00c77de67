"""Follows docs/operations/hosts.md and backups.md, behind firewalls that allow only the listed ports."""

import json
import re
from pathlib import Path

import pytest

from tests.integration.hosts.data_center import NODE_IDS, DataCenter, data_center, until
from tests.integration.node_logs import COMPLAINTS
from tests.support.examples import example
from tests.support.tracked import ROOT

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("network-namespaces", "systemd")]

PAGE = (ROOT / "docs/operations/hosts.md").read_text(encoding="utf-8")
PORTS = {source: re.findall(rf"^\| (\d+) \| {source} \|", PAGE, re.MULTILINE) for source in ("clients", "nodes")}
COMPOSE_COMMANDS = dict(re.findall(r"^\| `(systemctl .*)` \| `(.*)` \|$", PAGE, re.MULTILINE))
KAFKA_PRODUCER = """python - <<'END'
import confluent_kafka
producer = confluent_kafka.Producer({
    "bootstrap.servers": "node1.example.org:9092",
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": "ottla-certs/ca.pem",
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "admin",
    "sasl.password": open("ottla-certs/admin.password").read().strip(),
})
for partition in range(3):
    producer.produce("orders", b"pear", partition=partition)
assert producer.flush(100) == 0
END"""
RECORDS = ["apple", "pear", "pear", "pear"]


class Operator:
    """Runs the pages' commands in one of their two variants: systemd or compose."""

    def __init__(self, center: DataCenter, variant: str) -> None:
        self.center = center
        self.uses_compose = variant == "compose"
        self._start = f"hosts/start-with-{variant}"

    def run(self, script: str) -> str:
        """Run commands in the shell that the pages have left behind."""
        for systemd, compose in COMPOSE_COMMANDS.items() if self.uses_compose else ():
            script = script.replace(systemd, compose)
        output = self.center.run(f"[ ! -e shell ] || . ./shell\n{script}\n{self._save_shell}")
        print(f"{script}\n{output}")
        return output

    @property
    def _save_shell(self) -> str:
        return f'{{ echo "cd $PWD"; export -p | grep OTTLA_ || true; }} > {self.center.home}/shell'

    def follow(self, name: str) -> str:
        return self.run(example(name))

    def install_on_new_hosts(self) -> None:
        self.center.boot_hosts(with_docker=self.uses_compose)
        self.follow("hosts/copy")
        self.follow(self._start)

    def log_of(self, node_id: int) -> str:
        return self.center.run_on(node_id, "docker compose logs" if self.uses_compose else "cat /var/log/ottla.log")

    def records(self) -> list[str]:
        return sorted(self.run("ottla consume orders --from-beginning --exit 2>/dev/null").split())


# On a new machine, the variant with Compose first builds the image. Then six hosts load it, and delete it again.
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("variant", ["systemd", pytest.param("compose", marks=pytest.mark.needs("docker"))])
def test_the_pages_give_a_secure_cluster_and_restore_it(tmp_path: Path, variant: str) -> None:
    with data_center(tmp_path, PORTS) as center:
        operator = Operator(center, variant)
        if not operator.uses_compose:
            center.download_wheels()
        operator.follow("hosts/settings")
        operator.install_on_new_hosts()
        assert "3 replicas each" in operator.follow("hosts/check")
        assert re.search(r"min.insync.replicas +2", operator.run("ottla topics configs orders"))
        _check_ports_and_addresses(operator)
        if not operator.uses_compose:
            assert center.run_on(1, "systemd-analyze verify /etc/systemd/system/ottla.service") == ""
        assert operator.follow("hosts/pin").count("healthy: 3 nodes are up") == 3
        operator.follow("hosts/renew")
        until(lambda: all(operator.log_of(node).count("certificates reloaded") >= 4 for node in NODE_IDS), "renewals")
        _crash_a_node(operator)
        operator.follow("backups/hosts/copy")
        for node_id in NODE_IDS:
            log = operator.log_of(node_id)
            assert not COMPLAINTS.search(log)
            assert not re.search("heartbeats use gRPC|lacks the advertised host|other users can read", log)
        _lose_everything_and_restore(operator)


def _check_ports_and_addresses(operator: Operator) -> None:
    center = operator.center
    listening = re.findall(r":(\d+) ", center.run_on(1, "ss --listening --tcp --numeric --no-header"))
    assert sorted(listening) == sorted(PORTS["clients"] + PORTS["nodes"])
    for port in PORTS["nodes"]:
        assert center.run_on(1, f"ss --tcp --numeric --no-header state established '( sport = :{port} )'")
        assert center.run(f"timeout 1 bash -c '</dev/tcp/node1.example.org/{port}' || echo $?") == "124\n"
    brokers = json.loads(operator.run("ottla cluster describe --json"))["brokers"]
    assert [broker["address"] for broker in brokers] == [f"node{node_id}.example.org:9090" for node_id in NODE_IDS]
    curl = "curl --silent --cacert ottla-certs/ca.pem https://node1.example.org:8080/metrics/targets"
    assert operator.run(f"{curl} --output /dev/null --write-out '%{{http_code}}'") == "401"
    assert "node2.example.org:8080" in operator.run(f"{curl} --user admin:$(cat ottla-certs/admin.password)")
    operator.run(KAFKA_PRODUCER)
    assert operator.records() == RECORDS


def _crash_a_node(operator: Operator) -> None:
    starts = operator.log_of(2).count("web console")
    main_pid = (
        "docker inspect --format '{{.State.Pid}}' $(docker compose ps -q)"
        if operator.uses_compose
        else "systemctl show --value --property MainPID ottla"
    )
    operator.center.run_on(2, f"kill -KILL $({main_pid})")
    until(lambda: operator.log_of(2).count("web console") > starts, "the restart of node 2")
    operator.run("ottla cluster check --wait 2m")


def _lose_everything_and_restore(operator: Operator) -> None:
    operator.run("echo after-the-backup | ottla produce orders")
    operator.center.destroy_hosts()
    operator.center.run("rm -r ottla-cluster shell")
    operator.follow("backups/hosts/unpack")
    operator.install_on_new_hosts()
    until(lambda: all("remove cluster.id" in operator.log_of(node) for node in NODE_IDS), "nodes that form no cluster")
    operator.follow("backups/hosts/restore")
    assert operator.records() == RECORDS
