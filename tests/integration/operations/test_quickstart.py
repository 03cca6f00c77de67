"""Follows docs/start/quickstart.md in a clone as Git for Windows makes it, and compares each output with the page."""

import os
import re
import shlex
import subprocess
import urllib.request
from pathlib import Path

import pytest

from tests.integration.operations.compose import COMMAND_S, alone
from tests.support.examples import example, examples
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import copy_tracked

STEPS = [step.partition("\n")[::2] for block in examples("quickstart/") for step in re.split(r"(?m)^\$ ", block)[1:]]
"""Each command and its output, in which `...` stands for any text."""
HOST, OWNER = "127.0.0.59", 1234
OVERLOADED = re.compile(r"INCONCLUSIVE: .*host was overloaded")
"""The page allows this verdict, and no test may fail because its machine is busy."""


def test_the_readme_has_the_commands_of_this_page_and_of_the_grpc_guide() -> None:
    assert "".join(examples("readme/compose/")).splitlines() == [command for command, _ in STEPS]
    assert example("readme/grpcurl") == "".join(examples("grpc/grpcurl/"))


def test_the_commands_mean_the_same_in_powershell() -> None:
    assert [command for command, _ in STEPS if not re.fullmatch(r"docker compose [\w ./:-]+", command)] == []


@pytest.mark.level("nightly")
@pytest.mark.needs("docker", "compose-v2")
def test_the_page_leads_to_a_chaos_report(tmp_path: Path) -> None:
    clone = tmp_path / "ottla"
    copy_tracked(clone, symlinks=False)
    if os.geteuid() == 0:
        os.chown(clone, OWNER, OWNER)
    # A user's own cluster may have the project name and the address of the page.
    environment = os.environ | {"COMPOSE_PROJECT_NAME": "ottla-quickstart", "OTTLA_HOST": HOST}

    def run(command: str) -> tuple[int, str]:
        done = subprocess.run(
            shlex.split(command),
            cwd=clone,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_S,
            check=False,
        )
        return done.returncode, re.sub(r"(?m) +$", "", done.stdout).replace("ottla-quickstart-", "ottla-")

    with alone("image"):
        try:
            for command, expected in STEPS:
                code, output = run(command)
                if OVERLOADED.search(output):
                    continue
                assert code == 0, output
                assert re.fullmatch(_pattern(expected), output), f"{command}\n{output}"
                if "produce orders cherry" in command:
                    with urllib.request.urlopen(f"http://{HOST}:19391/api/v1/failovers", timeout=LIMIT_S) as response:
                        assert b'"broker":2' in response.read()
            assert "ottla-quickstart" not in run("docker volume ls")[1]
        finally:
            run("docker compose down -v -t 0")
    report = clone / "chaos-report/report.html"
    assert report.stat().st_uid == clone.stat().st_uid
    assert "no-failover" in report.read_text("utf-8")


def _pattern(expected: str) -> str:
    lines = expected.splitlines()
    return "".join(r"(?s:.*)" if line == "..." else re.escape(line).replace(r"\.\.\.", ".*") + r"\n" for line in lines)
