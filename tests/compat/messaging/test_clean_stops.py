"""The consumers of examples/grpc repeat no record when a node or a worker is stopped in the planned way.

Each prints a record and then works on it for WORK_MS. The work fails if the value is `rotten`.
"""

import socket
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from signal import SIGINT, SIGTERM
from subprocess import Popen

import pytest

from ottla.local.cluster import LocalCluster
from ottla.sync import Producer
from tests.compat.messaging.programs import Programs, build, errors, received, wait_until, working
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

LANGUAGES = [*(pytest.param(name, marks=pytest.mark.needs(name)) for name in ("go", "java", "node")), "python"]
TOPIC = "orders"
WORK_MS = 50
PER_SECOND = 1000 // WORK_MS
WINDOW = 2 * PER_SECOND
"""By default, a node sends about two seconds of work ahead."""
BACKLOG = 400
"""Two workers need twice as long for these records as a stopping node waits for acknowledgements."""
NACK_DELAY_S = 0.8
"""The default delay after the first nack: a second, less its jitter."""


@contextmanager
def worker(programs: Programs, addresses: str, output: Path, work_ms: int = 0) -> Iterator[Popen[bytes]]:
    # A shell's background job ignores SIGINT, and Java would keep ignoring it.
    command = ["env", "--default-signal=INT", f"WORK_MS={work_ms}", *programs.consume]
    with working(programs._replace(consume=command), [addresses, TOPIC], output, count=1) as (only,):
        yield only.process


def publish(cluster: LocalCluster, values: Iterable[object]) -> None:
    """Give each record its own key, because a worker gets only one record of a key at a time."""
    with Producer(cluster.bootstrap) as producer:
        for value in values:
            producer.send(TOPIC, str(value).encode(), key=str(value).encode())


def values(*outputs: Path) -> list[str]:
    return [value for output in outputs for _, _, value in received(output)]


def wait_until_busy(*outputs: Path) -> None:
    """Wait until each worker has printed more records than it may have had in flight."""
    goals = {output: len(values(output)) + WINDOW + 1 for output in outputs}
    wait_until(lambda: all(len(values(output)) >= goal for output, goal in goals.items()), *outputs)


@pytest.mark.parametrize("language", LANGUAGES)
def test_planned_stops_repeat_no_record_and_a_failed_one_returns_later(language: str, tmp_path: Path) -> None:
    programs = build(language, tmp_path)
    outputs = first, second, last = [tmp_path / name for name in ("first", "second", "last")]
    with three_nodes(tmp_path / "cluster") as cluster:
        ottla(cluster, "topics", "create", TOPIC, "--partitions", "6", "--replication-factor", "3")
        addresses = ",".join(node.addresses()["GRPC"] for node in cluster.nodes)
        with worker(programs, addresses, first, WORK_MS) as one, worker(programs, addresses, second, WORK_MS) as two:
            # The workers move to the next node, so each stop ends both streams.
            for node_id in (1, 2, 3):
                publish(cluster, range((node_id - 1) * BACKLOG, node_id * BACKLOG))
                wait_until_busy(first, second)
                cluster.stop(node_id)
                cluster.start(node_id)
                ottla(cluster, "cluster", "check", "--nodes", "3", "--wait", f"{LIMIT_S:.0f}s")
            publish(cluster, range(3 * BACKLOG, 4 * BACKLOG))
            wait_until_busy(first, second)
            one.send_signal(SIGTERM)
            two.send_signal(SIGINT)
            before = len(values(first, second))
            assert (one.wait(LIMIT_S), two.wait(LIMIT_S)) == (0, 0), errors(first, second)
            # Each may finish a response before it drains, and then the records in flight. The rest is for the signal.
            assert len(values(first, second)) - before <= 2 * (2 * WINDOW + PER_SECOND)

        with worker(programs, addresses, last) as process:
            wait_until(lambda: len(set(values(*outputs))) == 4 * BACKLOG, last)
            began_s = time.monotonic()
            publish(cluster, ["rotten"])
            wait_until(lambda: values(last).count("rotten") >= 2, last)
            assert time.monotonic() - began_s >= NACK_DELAY_S
            process.terminate()
            assert process.wait(LIMIT_S) == 0, errors(last)
    numbers = sorted(int(value) for value in values(*outputs) if value != "rotten")
    assert len(numbers) == 4 * BACKLOG, errors(*outputs)
    assert numbers == [*range(4 * BACKLOG)]

    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        alone = tmp_path / "alone"
        with worker(programs, f"127.0.0.1:{refusing.getsockname()[1]}", alone) as process:
            wait_until(lambda: "unavailable" in errors(alone).lower(), alone)
            process.terminate()
            assert process.wait(LIMIT_S) == 0, errors(alone)
