"""Runs seven Kafka clients in the same roles. Each language has one program: `PROGRAM BOOTSTRAP ROLE TOPIC [ARGUMENT]`.

    read TOPIC OFFSET     reports the records of partition 0 from an offset or from EARLIEST, with read_committed
    consume TOPIC GROUP   reports the records from the earliest, as a member of a group
    produce TOPIC         sends each line of its input as a value, and reports it when it is acknowledged
    admin TOPIC           creates a topic for each line of its input, and reports the end offset of TOPIC
    share TOPIC GROUP MODE
                          acknowledges each record of a share group as its value says: `accept`, `release`, `reject`,
                          or `renew`, which renews the lock for five seconds and then accepts. It reports the record
                          when the broker has confirmed. Only Java, librdkafka and franz-go have this role. A member
                          asks for two records at a time, in the acquire mode `batch_optimized` or `record_limit`.

A report is a line of JSON, with `offset` and `value` or with `error`. All other settings are the client's defaults.
"""

import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.compat.clients import programs
from tests.support.timeouts import LIMIT_S

EARLIEST = -2
TOOLCHAINS = {
    "Java": "java",
    "librdkafka": None,
    "franz-go": "go",
    "sarama": "go",
    "kafka-go": "go",
    "kafkajs": "node",
    "aiokafka": None,
}


class Client(NamedTuple):
    """A key of TOOLCHAINS, and the command of its program."""

    name: str
    command: Sequence[str]


def build(name: str, folder: Path) -> Client:
    """Build a client's program in a folder. Skips if a download fails."""
    match TOOLCHAINS[name]:
        case "go":
            return Client(name, [*programs.go(programs.HERE / "go", "./roles", folder / "roles"), name])
        case "node":
            return Client(name, [*programs.node(programs.HERE / "node", folder), str(folder / "roles.mjs")])
        case "java":
            *java, jars = programs.java(programs.HERE / "java" / "pom.xml", folder)
            javac = programs.tool("javac"), "-cp", jars, "-d", folder, programs.HERE / "java" / "Roles.java"
            subprocess.run(javac, check=True, timeout=programs.BUILD_S)
            return Client(name, [*java, f"{jars}:{folder}", "-XX:TieredStopAtLevel=1", "Roles"])
    return Client(name, [*programs.python("roles"), name])


class Report(NamedTuple):
    """A line of a program's output, and the time of its arrival on the monotonic clock."""

    time_s: float
    offset: int = -1
    value: str = ""
    error: str | None = None
    delivery_count: int = 0
    poll_size: int = 0
    """The number of records that a share consumer has got together with this one."""


class Role:
    """A running program, and what it has reported so far."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.reports: list[Report] = []
        self._process = process

    def wait(self, is_enough: Callable[[list[Report]], bool]) -> None:
        """Wait for a condition on the reports that are not errors. Raises AssertionError."""
        deadline_s = time.monotonic() + LIMIT_S
        while not is_enough([report for report in self.reports if report.error is None]):
            state = f"{self._process.args!r} has made {len(self.reports)} reports, the last being {self.reports[-3:]}"
            assert self._process.poll() is None, f"the program has ended: {state}"
            assert time.monotonic() < deadline_s, f"the program is stuck: {state}"
            time.sleep(0.05)

    def collect(self, pause_s: float | None) -> None:
        """Collect reports until the program ends. With a pause, send it the lines `op-0`, `op-1`, ... one at a time."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        while True:
            if pause_s is not None:
                time.sleep(pause_s)
                try:
                    self._process.stdin.write(b"op-%d\n" % len(self.reports))
                except BrokenPipeError:
                    return
            if not (line := self._process.stdout.readline()).endswith(b"\n"):
                return
            self.reports.append(Report(time.monotonic(), **json.loads(line)))


@contextmanager
def playing(client: Client, *arguments: str, pause_s: float | None = None) -> Iterator[Role]:
    """Run a client's program, and kill it afterwards. pause_s: between operations, for a role that takes input."""
    command, pipe = [*client.command, *arguments], subprocess.PIPE
    with subprocess.Popen(command, bufsize=0, stdin=pipe, stdout=pipe, cwd=programs.ROOT) as process:
        role = Role(process)
        collector = threading.Thread(target=role.collect, args=(pause_s,))
        collector.start()
        try:
            yield role
        finally:
            process.kill()
            collector.join()
