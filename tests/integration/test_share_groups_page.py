"""The examples of docs/guides/share-groups.md do what the page says."""

import re
import shlex
import subprocess
import sys

import pytest

from ottla.local.cluster import LocalCluster
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")


def test_the_program_gets_each_job_once_until_the_group_is_reset(cluster: LocalCluster) -> None:
    def run(*arguments: str) -> str:
        command = [sys.executable, *arguments]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=LIMIT_S).stdout

    def shell(line: str) -> str:
        return run("-m", *shlex.split(line), "--bootstrap", cluster.bootstrap)

    page = (ROOT / "docs/guides/share-groups.md").read_text("utf-8").replace("127.0.0.1:19291", cluster.nodes[0].kafka)
    setup, program, operations = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)
    for line in setup.splitlines():
        shell(line)
    results = ["done: resize a.png", "rejected: resize b.txt", "done: resize c.png"]
    assert run("-c", program).splitlines() == results
    describe, reset, delete = operations.splitlines()
    assert re.search(r"workers +share +jobs +0 +3 +3 +0", shell(describe))
    shell(reset)
    assert run("-c", program).splitlines() == results[1:]
    shell(delete)
    assert "workers" not in shell("ottla groups list")
