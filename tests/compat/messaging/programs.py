"""Builds and runs the programs of examples/grpc with the commands of their README files."""

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.compat.clients.programs import BUILD_S, fetch
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT, tracked

EXAMPLES = ROOT / "examples/grpc"
GROUP = "billing"
DOWNLOAD = re.compile(r"pip install|mod download|npm ci|dependency:|cargo fetch")
RUN = re.compile(r'echo "apple hello" \| (.+) (127\S+) orders\n(.+) \2 orders\n')


class Programs(NamedTuple):
    """Commands, to be run in the folder with addresses and a topic. listener: the one whose addresses they take."""

    folder: Path
    publish: Sequence[str]
    consume: Sequence[str]
    listener: str


def blocks(page: Path, language: str) -> list[str]:
    """Return all code of a language in an example's README, in its order."""
    code = re.findall(rf"^```{language}\n(.*?)^```", page.read_text("utf-8"), re.DOTALL | re.MULTILINE)
    assert code, language
    return code


def readme_command(built: Programs, name: str) -> str:
    """Return the further commands of an example's README that contain a name."""
    (command,) = (block for block in blocks(built.folder / "README.md", "bash") if name in block)
    return command


def build(language: str, root: Path) -> Programs:
    """Build an example in a copy of its part of the repository. Skips if a download fails."""
    for path in tracked():
        if path.is_relative_to(EXAMPLES / language) or path.is_relative_to(ROOT / "proto"):
            copy = root / path.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(path.read_bytes())
    folder = root / EXAMPLES.relative_to(ROOT) / language
    if language == "python":
        # The programs must work without Ottla's package.
        subprocess.run([sys.executable, "-m", "venv", root / "venv"], check=True, timeout=BUILD_S)
    # The tests' own environment has buf. With PYTHONUNBUFFERED, the lines of two Python workers would mix.
    search_path = f"{root / 'venv/bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    env = ["env", f"PATH={search_path}", "PYTHONUNBUFFERED="]
    *build_blocks, run_block = blocks(folder / "README.md", "sh")
    for line in "".join(build_blocks).splitlines():
        if DOWNLOAD.search(line):
            fetch([*env, *shlex.split(line)], folder)
        else:
            subprocess.run([*env, *shlex.split(line)], cwd=folder, check=True, timeout=BUILD_S)
    run = RUN.fullmatch(run_block)
    assert run, run_block
    listener = {"127.0.0.1:19091": "GRPC", "127.0.0.1:19391": "HTTP"}[run[2].partition(",")[0]]
    return Programs(folder, [*env, *shlex.split(run[1])], [*env, *shlex.split(run[3])], listener)


class Worker:
    """A process of the consumer. All workers append to one file, which shows the order of deliveries."""

    def __init__(self, programs: Programs, arguments: Sequence[str], output: Path) -> None:
        with output.open("ab") as lines, output.with_suffix(".errors").open("ab") as errors:
            command = [*programs.consume, *arguments]
            self.process = subprocess.Popen(command, cwd=programs.folder, stdout=lines, stderr=errors)

    def kill(self) -> None:
        """Kill the process, whatever it is doing."""
        self.process.kill()
        self.process.wait()


@contextmanager
def working(programs: Programs, arguments: Sequence[str], output: Path, count: int = 2) -> Iterator[list[Worker]]:
    """Run workers for the duration of the block."""
    workers = [Worker(programs, arguments, output) for _ in range(count)]
    try:
        yield workers
    finally:
        for worker in workers:
            worker.kill()


def errors(*outputs: Path) -> str:
    """Return what the workers of these outputs have written to standard error."""
    return "".join(output.with_suffix(".errors").read_text("utf-8")[-2000:] for output in outputs)


def wait_until(condition: Callable[[], object], *outputs: Path) -> None:
    """Wait for a condition, or fail with the errors of the workers."""
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s, errors(*outputs)
        time.sleep(0.05)


def input_lines(numbers: range) -> str:
    """Return input for the publisher: one record for each number, with ten keys in all."""
    return "".join(f"customer-{number % 10} {number}\n" for number in numbers)


@contextmanager
def publishing(programs: Programs, arguments: Sequence[str]) -> Iterator[None]:
    """Publish the numbers 0 to 99. The end of the block waits for the publisher to succeed."""
    command, pipe = [*programs.publish, *arguments], subprocess.PIPE
    with subprocess.Popen(command, cwd=programs.folder, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            assert process.stdin is not None
            process.stdin.write(input_lines(range(100)))
            process.stdin.flush()
            yield
            _, errors = process.communicate(timeout=LIMIT_S)
        finally:
            process.kill()
    assert process.returncode == 0, errors


def received(output: Path) -> list[tuple[str, ...]]:
    """Return partition, offset, key and number of each complete line of a program's output."""
    return [tuple(line.split()) for line in output.read_text("utf-8").split("\n")[:-1]]


def numbers_by_key(lines: Sequence[tuple[str, ...]]) -> dict[str, list[int]]:
    """Return the numbers of each key, in the order of their first deliveries."""
    numbers: dict[str, list[int]] = {}
    for _, _, key, number in dict.fromkeys(lines):
        numbers.setdefault(key, []).append(int(number))
    return numbers
