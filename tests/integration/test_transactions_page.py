"""The examples of docs/kafka/transactions.md do what the page says."""

import subprocess
import sys

import pytest

from ottla.local.cluster import LocalCluster
from tests.support.examples import example
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


def test_the_examples_write_each_record_to_both_topics(cluster: LocalCluster) -> None:
    def run(*command: str, text: str = "") -> str:
        return subprocess.run(
            command, input=text, stdout=subprocess.PIPE, text=True, check=True, timeout=LIMIT_S
        ).stdout

    def ottla(command: str, text: str = "") -> str:
        return run(sys.executable, "-m", "ottla", *command.split(), "--bootstrap", cluster.bootstrap, text=text)

    for topic in ("orders", "invoices", "shipments"):
        ottla(f"topics create {topic} --partitions 1")
    ottla("produce orders", "one apple\n")
    node = cluster.nodes[0]
    for _ in range(2):
        run(sys.executable, "-c", example("transactions/kafka").replace("127.0.0.1:19291", node.kafka))
    run("sh", "-c", example("transactions/http").replace("127.0.0.1:19391", node.http))
    for topic in ("invoices", "shipments"):
        assert ottla(f"consume {topic} --from-beginning --max-messages 2").splitlines() == ["one apple", "one pear"]
