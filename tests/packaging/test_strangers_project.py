"""A project outside the repository uses the installed wheel: a small service with typical tests."""

import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.needs import skip_without
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

SERVICE = """
import json

import confluent_kafka


class Billing:
    def __init__(self, bootstrap, orders, invoices):
        self._orders = confluent_kafka.Consumer({
            "bootstrap.servers": bootstrap, "group.id": f"billing-{orders}", "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        })
        self._orders.subscribe([orders])
        self._invoices = confluent_kafka.Producer({"bootstrap.servers": bootstrap})
        self._topic = invoices

    def run(self, count):
        while count:
            order = self._orders.poll(1)
            if order is None or order.error():
                continue
            price = 3 * json.loads(order.value())["apples"]
            self._invoices.produce(self._topic, json.dumps({"price": price}), order.key())
            self._invoices.flush()
            self._orders.commit(order, asynchronous=False)
            count -= 1

    def close(self):
        self._orders.close()
"""
TESTS = """
import json

import pytest

from billing import Billing


@pytest.fixture
def topics(ottla_cluster):
    return ottla_cluster.topic(partitions=3), ottla_cluster.topic()


@pytest.fixture
def billing(ottla_cluster, topics):
    service = Billing(ottla_cluster.kafka, *topics)
    yield service
    service.close()


def test_each_order_gets_its_invoice(ottla_cluster, topics, billing):
    orders, invoices = topics
    ottla_cluster.send(orders, [("anna", {"apples": 2}), ("ben", {"apples": 1})])
    billing.run(2)
    found = {each.key: json.loads(each.value)["price"] for each in ottla_cluster.read(invoices)}
    assert found == {b"anna": 6, b"ben": 3}
    ottla_cluster.wait_until(lambda: ottla_cluster.lag(f"billing-{orders}") == 0)


def test_no_invoice_is_lost_in_a_failover(ottla_cluster, topics, billing):
    orders, invoices = topics
    ottla_cluster.send(orders, [{"apples": number} for number in range(10)])
    billing.run(5)
    with ottla_cluster.kill_leader(invoices):
        billing.run(5)
    assert len(ottla_cluster.read(invoices)) == 10
"""


@pytest.mark.level("ci")
def test_an_external_project_can_test_its_service(built: Path, tmp_path: Path) -> None:
    (wheel,) = built.glob("*.whl")
    venv.create(tmp_path / "venv", with_pip=True)
    python = tmp_path / "venv" / "bin" / "python"
    installed = subprocess.run(
        [python, "-m", "pip", "install", "--quiet", f"{wheel}[testing]", "confluent-kafka"],
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    if installed.returncode:
        skip_without(f"a package registry: {installed.stderr[-300:]}")
    home = tmp_path / "home"
    home.mkdir()
    (home / "billing.py").write_text(SERVICE)
    (home / "test_billing.py").write_text(TESTS)
    done = subprocess.run(
        [python, "-m", "pytest", "-q"], cwd=home, capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "2 passed" in done.stdout
    assert done.stderr == ""


def test_the_readme_of_a_new_service_installs_it_and_runs_its_tests(built: Path, tmp_path: Path) -> None:
    (wheel,) = built.glob("*.whl")
    home = tmp_path / "billing"
    subprocess.run([sys.executable, "-m", "ottla", "new", home], capture_output=True, timeout=LIMIT_S, check=True)
    commands = (home / "README.md").read_text().split("```")[1].replace("PATH_TO_OTTLA", str(wheel))
    done = subprocess.run(
        ["bash", "-ec", commands.replace("python3", sys.executable)],
        cwd=home,
        capture_output=True,
        text=True,
        timeout=2 * LIMIT_S,
        check=False,
    )
    if "No matching distribution found for msgspec" in done.stderr:
        skip_without(f"a package registry: {done.stderr[-300:]}")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "4 passed" in done.stdout
