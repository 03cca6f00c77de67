"""The examples of docs/guides/transactions.md do what the page says."""

import re
import subprocess
import sys

import pytest

from ottla.local.cluster import LocalCluster
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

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
    page, node = (ROOT / "docs/guides/transactions.md").read_text("utf-8"), cluster.nodes[0]
    page = page.replace("127.0.0.1:19291", node.kafka).replace("127.0.0.1:19391", node.http)
    blocks = dict(re.findall(r"```(\w+)\n(.*?)```", page, re.DOTALL))
    for _ in range(2):
        run(sys.executable, "-c", blocks["python"])
    run("sh", "-c", blocks["sh"])
    for topic in ("invoices", "shipments"):
        assert ottla(f"consume {topic} --from-beginning --max-messages 2").splitlines() == ["one apple", "one pear"]
