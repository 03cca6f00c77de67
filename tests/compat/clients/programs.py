"""Builds and runs each program of this folder, and parses its output."""

import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.compat.clients.python.checks import CODECS, THINGS
from tests.needs import find_program, skip_without

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
LIMIT_S = 840.0
BUILD_S = 840.0
EVERYTHING = [*(f"produce and consume: {codec}" for codec in CODECS), *THINGS]
FAILOVER = ["failover: once and in order"]
AT_LEAST_ONCE = ["failover: nothing is lost"]
QUIX = "quixstreams==3.28.1"


class Outcome(NamedTuple):
    """The names of the passed checks, the output lines of the failed ones, and the end of stderr."""

    passed: list[str]
    failed: list[str]
    errors: str


def run(command: Sequence[str], kill_leader: Callable[[str], None], log: Path) -> Outcome:
    """Run a program for at most LIMIT_S. Calls `kill_leader` with the topic when the program asks for a kill."""
    passed, failed = [], []
    environment = os.environ | {"PYTHONPATH": str(ROOT), "KAFKAJS_NO_PARTITIONER_WARNING": "1"}
    with (
        log.open("w") as errors,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True, cwd=ROOT, env=environment
        ) as process,
    ):
        limit = threading.Timer(LIMIT_S, process.kill)
        limit.start()
        try:
            assert process.stdin is not None
            assert process.stdout is not None
            for line in process.stdout:
                said, _, rest = line.strip().partition(" ")
                if said == "PASS":
                    passed.append(rest)
                elif said == "KILL":
                    kill_leader(rest)
                    process.stdin.write("killed\n")
                    process.stdin.flush()
                else:
                    failed.append(line.strip())
            code = process.wait()
        finally:
            limit.cancel()
            process.kill()
    if code and not failed:
        failed.append(f"it ended with code {code}; it may run {LIMIT_S:g} s")
    return Outcome(passed, failed, log.read_text()[-3000:])


def python(module: str) -> list[str]:
    """Return the command for a Python program that runs in the tests' own environment."""
    return [sys.executable, "-m", f"tests.compat.clients.python.{module}"]


def built(name: str, folder: Path) -> list[str]:
    """Build a program in a folder and return its command. Skips if a download fails."""
    folder.mkdir(exist_ok=True)
    return BUILDERS[name](folder)


def _go(name: str) -> Callable[[Path], list[str]]:
    return lambda folder: go(HERE / "go", f"./{name}", folder / name)


def go(module: Path, package: str, target: Path) -> list[str]:
    """Build a package of a Go module or of one of its dependencies. Skips if the download fails."""
    fetch(["go", "mod", "download"], module)
    subprocess.run(["go", "build", "-o", target, package], cwd=module, check=True, timeout=BUILD_S)
    return [str(target)]


def _node(name: str) -> Callable[[Path], list[str]]:
    return lambda folder: [*node(HERE / "node", folder), str(folder / f"{name}.mjs")]


def node(source: Path, folder: Path) -> list[str]:
    """Copy `source` to a folder, install its packages, and return the `node` command. Skips if that fails."""
    found = tool("node")
    shutil.copytree(source, folder, dirs_exist_ok=True)
    fetch(["npm", "ci", "--no-audit", "--no-fund"], folder)
    return [found]


def _java(source: Path) -> Callable[[Path], list[str]]:
    def build(folder: Path) -> list[str]:
        return [*java(source.parent / "pom.xml", folder), str(source)]

    return build


def java(pom: Path, folder: Path) -> list[str]:
    """Download the jars of a pom.xml into a folder, and return the `java` command. The caller appends what to run.
    Skips if the download fails.
    """
    found = tool("java")
    folder.mkdir(exist_ok=True)
    copy = f"-DoutputDirectory={folder}"
    fetch(["mvn", "-q", "-B", "-f", str(pom), "dependency:copy-dependencies", copy], folder)
    return [found, "-Xmx512m", "-cp", f"{folder}/*"]


def _quix(folder: Path) -> list[str]:
    """Quix Streams gets its own environment, because it needs another librdkafka version than the one we test."""
    return python_with("quix", folder, QUIX)


def python_with(module: str, folder: Path, *packages: str, python: str | Path = sys.executable) -> list[str]:
    """Install packages into a new environment, and return the command for a Python program that runs in it."""
    subprocess.run([python, "-m", "venv", folder], check=True, timeout=BUILD_S)
    interpreter = str(folder / "bin" / "python")
    fetch([interpreter, "-m", "pip", "install", "--quiet", *packages], folder)
    return [interpreter, "-W", "ignore", "-m", f"tests.compat.clients.python.{module}"]


BUILDERS: Mapping[str, Callable[[Path], list[str]]] = {
    "franz": _go("franz"),
    "sarama": _go("sarama"),
    "kafkajs": _node("kafkajs"),
    "java": _java(HERE / "java" / "Program.java"),
    "streams": _java(HERE / "streams" / "WordCount.java"),
    "quix": _quix,
}
TOOLCHAINS = {"franz": "go", "sarama": "go", "kafkajs": "node", "java": "java", "streams": "java"}


def with_needs(names: Iterable[str]) -> list[object]:
    """Return the names of clients as parameters of a test, each marked with its toolchain."""
    return [
        pytest.param(name, marks=pytest.mark.needs(TOOLCHAINS[name])) if name in TOOLCHAINS else name for name in names
    ]


def tool(name: str) -> str:
    """Return the path of a program that the test has named in its marker `needs`."""
    path = find_program(name)
    assert path is not None, f"there is no {name}"
    return path


def fetch(command: Sequence[str], folder: Path) -> None:
    """Run a command that downloads from a registry. Skips if it fails."""
    done = subprocess.run(
        [tool(command[0]), *command[1:]], cwd=folder, capture_output=True, text=True, timeout=BUILD_S, check=False
    )
    if done.returncode:
        skip_without(f"a package registry for `{' '.join(command)}`: {(done.stderr or done.stdout)[-300:]}")
