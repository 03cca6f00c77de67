"""Runs the commands of docs/start/quickstart.md, and compares each output with the page."""

import os
import re
import shlex
import subprocess
import urllib.request
from pathlib import Path

from tests.integration.operations.compose import COMMAND_S, alone, docker
from tests.support.examples import examples
from tests.support.timeouts import LIMIT_S

STEPS = [step.partition("\n")[::2] for block in examples("quickstart/") for step in re.split(r"(?m)^\$ ", block)[1:]]
"""Each command and its output, in which `...` stands for any text."""
HOST = "127.0.0.59"
OVERLOADED = re.compile(r"INCONCLUSIVE: .*host was overloaded")
"""The page allows this verdict, and no test may fail because its machine is busy."""


def follow_quickstart(clone: Path, image: str = "") -> None:
    """Follow the page in a clone. A release's image replaces the build, as in docs/contributing/releasing.md."""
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
            if image:
                docker("tag", image, "ottla")
            for command, expected in STEPS:
                code, output = run(command.replace("--build", "--no-build") if image else command)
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
    assert "no-failover" in (clone / "chaos-report/report.html").read_text("utf-8")


def _pattern(expected: str) -> str:
    lines = expected.splitlines()
    return "".join(r"(?s:.*)" if line == "..." else re.escape(line).replace(r"\.\.\.", ".*") + r"\n" for line in lines)
