"""The repository's compose file on a real engine: a project of its own for each test file that wants one."""

import asyncio
import fcntl
import os
import shlex
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.needs import succeeds
from tests.support.timeouts import LIMIT_S

ROOT = Path(__file__).parents[3]
COMMAND_S = 600


class Compose:
    """A compose project. Its ports are published at `host`, so that several projects can run side by side."""

    def __init__(
        self,
        project: str,
        host: str = "127.0.0.1",
        file: Path | None = None,
        overrides: Sequence[Path] = (),
        directory: Path = ROOT,
    ) -> None:
        self._words = [*_program(), "-p", project, "--project-directory", str(directory)]
        for each in (file or ROOT / "docker-compose.yml", *overrides):
            self._words += ["-f", str(each)]
        self.project = project
        self.host = host

    @property
    def command(self) -> str:
        """The shell command for this project, without a subcommand."""
        return shlex.join(self._words)

    def __call__(self, *words: str, stdin: bytes = b"", code: int = 0) -> bytes:
        """Run a command that must exit with `code`, and return its standard output."""
        done = subprocess.run(
            [*self._words, *words],
            env={**os.environ, "OTTLA_HOST": self.host},
            input=stdin,
            capture_output=True,
            timeout=COMMAND_S,
            check=False,
        )
        assert done.returncode == code, f"{words}: {done.stderr.decode()[-2000:]}\n{done.stdout.decode()[-2000:]}"
        return done.stdout

    def ottla(self, node: int, line: str, stdin: bytes = b"") -> str:
        """Run `ottla` in a node's container, without a bootstrap address."""
        return self("exec", "-T", f"node{node}", "ottla", *line.split(), stdin=stdin).decode()

    def until_it_says(self, node: int, words: str) -> None:
        """Wait until a node's health check gives this reason."""
        deadline_s = time.perf_counter() + LIMIT_S
        name = self("ps", "-q", f"node{node}").decode().strip()
        while words not in (said := _said("docker", "exec", name, "ottla-ready")):
            assert time.perf_counter() < deadline_s, said
            time.sleep(0.2)

    def inspect(self, node: int, form: str) -> str:
        """Inspect a node's container."""
        container = self("ps", "-q", f"node{node}").decode().strip()
        return docker("inspect", "-f", form, container)

    def are(self, health: str, nodes: Sequence[int]) -> bool:
        """Whether Docker reports this health status (`healthy` or `unhealthy`) for all these nodes."""
        return all(self.inspect(node, "{{.State.Health.Status}}") == health for node in nodes)

    async def until(self, health: str, nodes: Sequence[int]) -> None:
        """Wait until Docker reports this health status for all these nodes."""
        async with asyncio.timeout(LIMIT_S):
            while True:
                if await asyncio.to_thread(self.are, health, nodes):
                    return
                await asyncio.sleep(1)


@contextmanager
def removed_afterwards(compose: Compose) -> Iterator[Compose]:
    """Build the image, and lock the project, because pytest may spread the tests of one file over several workers."""
    build(compose)
    with alone(compose.project):
        try:
            yield compose
        finally:
            compose("--profile", "five", "down", "-v")


def build(compose: Compose) -> None:
    """Build the image from this checkout."""
    with alone("image"):
        compose("build", "node1")


def docker(*words: str) -> str:
    """Return the output. Raises CalledProcessError."""
    done = subprocess.run(["docker", *words], capture_output=True, check=True, timeout=COMMAND_S)
    return done.stdout.decode().strip()


@contextmanager
def alone(name: str) -> Iterator[None]:
    """Hold a lock that all test processes of this machine share."""
    with (Path(tempfile.gettempdir()) / f"ottla-{name}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _said(*words: str) -> str:
    """Return the output, even on failure."""
    done = subprocess.run(words, capture_output=True, check=False, timeout=COMMAND_S)
    return done.stdout.decode()


def _program() -> list[str]:
    """Return `docker compose` (v2), or else `docker-compose` (v1)."""
    return ["docker", "compose"] if succeeds("docker", "compose", "version") else ["docker-compose"]
