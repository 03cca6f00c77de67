"""The Python programs of docs/start/installation.md print what the page shows."""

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
TIMESTAMP = re.compile(r"timestamp_ms=\d+")


def test_the_programs_print_what_the_page_shows(cluster: LocalCluster) -> None:
    page = (ROOT / "docs/start/installation.md").read_text("utf-8")
    page, addresses = BOOTSTRAP.subn(f'BOOTSTRAP = "{cluster.bootstrap}"', page)
    examples = re.findall(r"```python\n(.*?)```\s+```text\n(.*?)```", page, re.DOTALL)
    assert len(examples) == addresses == page.count("```python") == 2
    with sync.Admin(cluster.bootstrap) as admin:
        admin.create_topic("fruit", partitions=3)
    for program, shown in examples:
        printed = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=LIMIT_S)
        assert TIMESTAMP.sub("", printed) == TIMESTAMP.sub("", shown)
