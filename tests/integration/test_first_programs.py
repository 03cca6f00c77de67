"""The first programs of examples/python send a record and read the topic."""

import re
import subprocess
import sys

import pytest

from ottla import sync
from ottla.local.cluster import LocalCluster
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")

BOOTSTRAP = re.compile(r'^BOOTSTRAP = ".*"$', re.MULTILINE)


def test_the_programs_print_their_records(cluster: LocalCluster) -> None:
    with sync.Admin(cluster.bootstrap) as admin:
        admin.create_topic("fruit", partitions=3)
    records = ["1 0 b'apple' b'one'", "1 1 b'apple' b'two'"]
    for offset, name in enumerate(("first_program", "first_program_blocking")):
        text = (ROOT / f"examples/python/{name}.py").read_text("utf-8")
        program, addresses = BOOTSTRAP.subn(f'BOOTSTRAP = "{cluster.bootstrap}"', text)
        assert addresses == 1
        sent, *read = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=LIMIT_S).splitlines()
        assert sent.startswith(f"RecordMetadata(topic='fruit', partition=1, offset={offset}, ")
        assert read == records[: offset + 1]
