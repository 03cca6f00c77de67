"""Runs the programs of docs/guides/grpc.md verbatim while nodes and workers die, and then securely."""

import os
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from signal import SIGSTOP

import pytest

from ottla.lab.cluster import Cluster
from tests.compat.messaging.balancer import balanced
from tests.compat.messaging.programs import (
    Programs,
    in_cpp,
    in_go,
    in_java,
    in_node,
    in_python,
    in_ruby,
    in_rust,
    in_typescript,
)
from tests.compat.messaging.secure_publishers import check_secure_publisher
from tests.compat.messaging.stopping_server import stopping_server
from tests.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

GROUP = "billing"


class Worker:
    """A process of the page's consumer. All workers append to one file, which shows the order of deliveries."""

    def __init__(self, programs: Programs, arguments: Sequence[str], output: Path) -> None:
        with output.open("ab") as lines, output.with_suffix(".errors").open("ab") as errors:
            command = [*programs.consume, *arguments]
            # With PYTHONUNBUFFERED, Python writes a line in pieces, and the lines of two workers would mix.
            whole_lines = os.environ | {"PYTHONUNBUFFERED": ""}
            self.process = subprocess.Popen(command, cwd=programs.folder, stdout=lines, stderr=errors, env=whole_lines)

    def kill(self) -> None:
        """Kill the process, whatever it is doing."""
        self.process.kill()
        self.process.wait()


@contextmanager
def working(programs: Programs, arguments: Sequence[str], output: Path) -> Iterator[list[Worker]]:
    """Run two workers for the duration of the block."""
    workers = [Worker(programs, arguments, output) for _ in range(2)]
    try:
        yield workers
    finally:
        for each in workers:
            each.kill()


@contextmanager
def publishing(programs: Programs, arguments: Sequence[str]) -> Iterator["subprocess.Popen[str]"]:
    """Run the page's publisher, which sends 100 records with 10 keys. The end of the block waits for it to succeed."""
    command = [*programs.publish, *arguments]
    with subprocess.Popen(
        command, cwd=programs.folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            yield process
            said, _ = process.communicate(timeout=LIMIT_S)
        finally:
            process.kill()
    assert process.returncode == 0, said


def received(output: Path) -> list[tuple[str, ...]]:
    """Partition, offset, key and value of each delivery."""
    return [tuple(line.split()) for line in output.read_text("utf-8").splitlines()]


def until_all_are_done(cluster: Cluster, topic: str, output: Path, count: int) -> None:
    """Wait until the group has committed `count` records, and check that all of them were delivered."""
    ends_s = time.monotonic() + LIMIT_S
    while True:
        kept = sum(at for where, at in cluster.committed(GROUP).items() if where.topic == topic)
        if kept == count:
            break
        errors = output.with_suffix(".errors").read_text("utf-8")[-2000:]
        assert time.monotonic() < ends_s, f"{kept} of {count}: {errors}"
        time.sleep(0.05)
    assert len(set(received(output))) == count


@contextmanager
def listed(nodes: Sequence[str]) -> Iterator[str]:
    """Yield one address for several nodes, for clients that support the `ipv4:` scheme."""
    yield f"ipv4:{','.join(nodes)}"


def check_retry_after_shutdown(programs: Programs, cluster: Cluster) -> None:
    """Check that the publisher retries a call that a shutdown ends. Each library reports it with another status."""
    topic = cluster.topic()
    with (
        stopping_server() as stopping,
        balanced([stopping, *cluster.grpc.split(",")]) as address,
        publishing(programs, [address, topic]),
    ):
        pass
    assert len(cluster.read(topic)) == 100


Reached = Callable[[Sequence[str]], AbstractContextManager[str]]


@pytest.mark.parametrize(
    ("built", "reached"),
    [
        (in_python, balanced),
        (in_python, listed),
        pytest.param(in_node, listed, marks=pytest.mark.needs("node")),
        pytest.param(in_typescript, balanced, marks=pytest.mark.needs("node")),
        pytest.param(in_go, balanced, marks=pytest.mark.needs("go")),
        pytest.param(in_java, balanced, marks=pytest.mark.needs("java")),
        pytest.param(in_rust, balanced, marks=pytest.mark.needs("rust")),
        pytest.param(in_cpp, listed, marks=pytest.mark.needs("cpp")),
        pytest.param(in_ruby, listed, marks=pytest.mark.needs("ruby")),
    ],
)
def test_the_programs_of_the_page_go_on_when_nodes_and_workers_die(
    built: Callable[[Path], Programs], reached: Reached, ottla_cluster: Cluster, tmp_path: Path
) -> None:
    programs = built(tmp_path / "programs")
    topic, output = ottla_cluster.topic(partitions=3), tmp_path / "lines"
    with reached(ottla_cluster.grpc.split(",")) as address, working(programs, [address, topic], output) as (first, _):
        with publishing(programs, [address, topic]) as publisher:
            ottla_cluster.read(topic, 10)
            with ottla_cluster.kill(ottla_cluster.nodes[0]):
                assert publisher.wait(LIMIT_S) == 0, publisher.communicate()[0]
                until_all_are_done(ottla_cluster, topic, output, 100)
        settled = received(output)
        # From now on, the stopped worker holds its records without acknowledging them, until it is killed.
        first.process.send_signal(SIGSTOP)
        with publishing(programs, [address, topic]):
            pass
        first.process.kill()
        until_all_are_done(ottla_cluster, topic, output, 200)
    lines = received(output)
    assert not set(settled) & set(lines[len(settled) :]), "what is kept was delivered again"
    by_key = defaultdict(list)
    for _, _, key, value in dict.fromkeys(lines):
        by_key[key].append(int(value))
    wanted = {f"customer-{number}": [*range(number, 100, 10)] * 2 for number in range(10)}
    assert by_key == wanted
    assert len(ottla_cluster.read(topic)) == 200
    check_retry_after_shutdown(programs, ottla_cluster)
    if built is not in_python:
        check_secure_publisher(programs, "GRPC")
