"""The examples of a share group in docs/kafka/groups.md do what the page says."""

import re
import shlex
import subprocess
import sys

import pytest

from ottla.local.cluster import LocalCluster
from tests.support.examples import examples
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


def test_the_program_gets_each_job_once_until_the_group_is_reset(cluster: LocalCluster) -> None:
    def run(*arguments: str) -> str:
        command = [sys.executable, *arguments]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=LIMIT_S).stdout

    def shell(line: str) -> str:
        return run("-m", *shlex.split(line), "--bootstrap", cluster.bootstrap)

    setup, program, operations = examples("share-groups/")
    program = program.replace("127.0.0.1:19291", cluster.nodes[0].kafka)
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
