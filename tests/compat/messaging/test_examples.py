"""Runs the programs of examples/grpc on a new cluster, on a secure one, and while nodes and workers fail.

With `-s`, the tests print how long each fault has interrupted the programs.
"""

import base64
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from signal import SIGSTOP

import pytest

from ottla import Embedded
from ottla.local.cluster import LocalCluster
from ottla.sync import Admin
from tests.compat.messaging.programs import (
    GROUP,
    Programs,
    build,
    input_lines,
    numbers_by_key,
    publishing,
    received,
    working,
)
from tests.compat.messaging.stopping_server import stopping_server
from tests.compat.messaging.test_clean_stops import wait_until
from tests.support.company_proxy import HOST, company_proxy
from tests.support.example_waits import until
from tests.support.overloaded_server import DELAY_S, overloaded_http_server, overloaded_server
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

NEEDS = {
    "go": ("go",), "java": ("java",), "node": ("node",), "python": (), "typescript": ("node",),
    "rust": ("rust",), "cpp": ("cpp",), "ruby": ("ruby",), "csharp": ("dotnet",), "php": ("php",),
}  # fmt: skip
LANGUAGES = {name: pytest.param(name, marks=pytest.mark.needs(*needs)) for name, needs in NEEDS.items()}
BATCHING = [LANGUAGES[name] for name in ("go", "java", "node")]
"""These come first in NEEDS, because pytest shares a build between tests by the position of its parameter."""
TOPIC = "orders"

NodeAction = Callable[[LocalCluster, int], int]


@pytest.fixture(scope="module", params=LANGUAGES.values())
def programs(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Programs:
    return build(request.param, tmp_path_factory.mktemp(request.param))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with three_nodes(tmp_path / "cluster") as nodes:
        yield nodes


def addresses(programs: Programs, cluster: LocalCluster, node_ids: Sequence[int] = (1, 2, 3)) -> str:
    return ",".join(cluster.node(node_id).addresses()[programs.listener] for node_id in node_ids)


def until_committed(cluster: LocalCluster, count: int) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    with Admin(cluster.bootstrap) as admin:
        while sum(commit.offset for commit in admin.group_offsets(GROUP).values() if commit) != count:
            assert time.monotonic() < deadline_s, admin.group_offsets(GROUP)
            time.sleep(0.05)


def stored(cluster: LocalCluster) -> list[tuple[str, ...]]:
    """Return the topic's records in the format of the programs' output."""
    lines = ottla(cluster, "consume", TOPIC, "--from-beginning", "-e", "-f", "%p %o %v\n")
    return [tuple(line.split()) for line in lines.splitlines()]


class Traffic:
    """Keeps a publisher busy, and notes when it and a consumer make progress."""

    def __init__(self, publisher: subprocess.Popen[str], outputs: Sequence[Path]) -> None:
        """outputs: those of the publisher and the consumer."""
        self._publisher = publisher
        self._outputs = outputs
        self._progress_s: list[dict[int, float]] = [{} for _ in outputs]
        self._ended_s = time.monotonic()
        self.sent = 0

    def run(self, records: int) -> list[float]:
        """Pass this many new records through both programs. Returns the longest gap of each since the last run."""
        assert self._publisher.stdin is not None
        goal, began_s = self.sent + records, self._ended_s
        while True:
            now_s, counts = time.monotonic(), [len(set(received(output))) for output in self._outputs]
            for progress_s, count in zip(self._progress_s, counts, strict=True):
                progress_s.setdefault(count, now_s)
            if min(counts) >= goal:
                self._ended_s = now_s
                break
            errors = [output.with_suffix(".errors").read_text("utf-8")[-1000:] for output in self._outputs]
            assert self._publisher.poll() is None, errors
            assert now_s < began_s + LIMIT_S, f"{counts} of {goal}: {errors}"
            # The publisher is still busy when this returns, and a slow consumer gets no backlog.
            ahead = min(counts[0], goal) + 10
            self._publisher.stdin.write(input_lines(range(self.sent, ahead)))
            self._publisher.stdin.flush()
            self.sent = ahead
            time.sleep(0.02)
        times_s = ([began_s, *(at_s for at_s in times.values() if at_s > began_s)] for times in self._progress_s)
        return [max((later_s - sooner_s for sooner_s, later_s in pairwise(times)), default=0) for times in times_s]


@pytest.mark.parametrize(
    ("fault", "repair"), [(LocalCluster.kill, LocalCluster.start), (LocalCluster.pause, LocalCluster.resume)]
)
def test_no_record_is_lost_or_published_twice_when_a_node_fails(
    programs: Programs, cluster: LocalCluster, fault: NodeAction, repair: NodeAction, tmp_path: Path
) -> None:
    """The leader fails first, while the programs use a follower and would try the leader next.

    Then the other nodes fail in turn, so each program meets a failed node, even if a slow start has made it change.
    """
    ottla(cluster, "topics", "create", TOPIC, "--partitions", "1", "--replication-factor", "3")
    with Admin(cluster.bootstrap) as admin:
        leader = admin.topics([TOPIC])[0].partitions[0].leader_id
    first, third = (node_id for node_id in (1, 2, 3) if node_id != leader)
    arguments = [addresses(programs, cluster, (first, leader, third)), TOPIC]
    confirmed, delivered = tmp_path / "confirmed", tmp_path / "delivered"
    command = [*programs.publish, *arguments]
    with (
        confirmed.open("w") as lines,
        confirmed.with_suffix(".errors").open("w") as errors,
        working(programs, arguments, delivered, count=1),
        subprocess.Popen(
            command, cwd=programs.folder, stdin=subprocess.PIPE, stdout=lines, stderr=errors, text=True
        ) as publisher,
    ):
        try:
            traffic = Traffic(publisher, (confirmed, delivered))
            for victim in (leader, first, third):
                traffic.run(30)
                fault(cluster, victim)
                print("gap: publisher {:.1f} s, consumer {:.1f} s".format(*traffic.run(30)))
                repair(cluster, victim)
                ottla(cluster, "cluster", "check", "--nodes", "3", "--wait", f"{LIMIT_S:.0f}s")
            publisher.communicate(timeout=LIMIT_S)
        finally:
            publisher.kill()
        until(delivered, traffic.sent)
    assert publisher.returncode == 0
    records = [("0", str(number), f"customer-{number % 10}", str(number)) for number in range(traffic.sent)]
    assert stored(cluster) == received(confirmed) == records
    assert set(received(delivered)) == set(records)
    assert numbers_by_key(received(delivered)) == numbers_by_key(records)


def test_a_group_goes_on_when_a_node_and_a_worker_die(
    programs: Programs, cluster: LocalCluster, tmp_path: Path
) -> None:
    ottla(cluster, "topics", "create", TOPIC, "--partitions", "3", "--replication-factor", "3")
    arguments, output = [addresses(programs, cluster), TOPIC], tmp_path / "lines"
    with working(programs, arguments, output) as (first, _):
        with publishing(programs, arguments):
            until(output, 10)
            cluster.kill(1)
        until_committed(cluster, 100)
        settled = received(output)
        # From now on, the stopped worker holds its records without acknowledging them, until it is killed.
        first.process.send_signal(SIGSTOP)
        with publishing(programs, arguments):
            pass
        first.process.kill()
        until_committed(cluster, 200)
    lines = received(output)
    assert not set(settled) & set(lines[len(settled) :]), "a committed record was delivered again"
    assert numbers_by_key(lines) == {f"customer-{key}": [*range(key, 100, 10)] * 2 for key in range(10)}
    assert len(stored(cluster)) == 200


@pytest.mark.parametrize("programs", BATCHING, indirect=True)
def test_records_share_requests_and_an_invalid_one_fails_alone(programs: Programs, cluster: LocalCluster) -> None:
    """Only the leader of its partition refuses a record without a key, while the other partitions store theirs."""
    ottla(cluster, "topics", "create", TOPIC, "--partitions", "3", "--config", "cleanup.policy=compact")
    small = input_lines(range(3000)).splitlines()
    # Together, these exceed max.message.bytes several times in one partition.
    large = [f"large {number:0100000}" for number in range(50)]
    without_key, too_large = " without-key", "too-large " + "x" * 2**20
    lines = [*small[:1500], without_key, *small[1500:2500], too_large, *small[2500:], *large]
    done = subprocess.run(
        [*programs.publish, addresses(programs, cluster), TOPIC],
        cwd=programs.folder,
        input="\n".join(lines) + "\n",
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    assert done.returncode == 1
    assert sorted(re.findall(r"not confirmed: +([a-z-]+)", done.stderr)) == ["too-large", "without-key"]
    confirmed = [tuple(line.split()) for line in done.stdout.splitlines()]
    assert [f"{key} {number}" for _, _, key, number in confirmed] == small + large
    records = stored(cluster)
    assert sorted(records) == sorted(confirmed)
    assert numbers_by_key([record for record in records if record[2] != "large"]) == {
        f"customer-{key}": [*range(key, 3000, 10)] for key in range(10)
    }
    # A node gives one timestamp to all records of a request.
    timestamps = ottla(cluster, "consume", TOPIC, "--from-beginning", "-e", "-f", "%T\n").split()
    assert len(set(timestamps)) < len(records) / 10


def test_a_publisher_backs_off_and_waits_for_the_delay_of_an_overloaded_node(programs: Programs) -> None:
    with overloaded_http_server() if programs.listener == "HTTP" else overloaded_server(refusals=5) as server:
        command = [*programs.publish, server.address, TOPIC]
        subprocess.run(command, cwd=programs.folder, input=b"apple hello\n", timeout=LIMIT_S, check=False)
    for pause_s, least_s in zip(server.pauses_s, [DELAY_S, DELAY_S, DELAY_S, 0.8, 1.6], strict=True):
        assert pause_s >= least_s


def test_a_missing_topic_is_explained_and_a_shutdown_is_survived(programs: Programs, cluster: LocalCluster) -> None:
    """Each gRPC library reports a call that a shutdown ends with another status."""
    nodes = addresses(programs, cluster)
    for command in (programs.publish, programs.consume):
        done = subprocess.run(
            [*command, nodes, TOPIC],
            cwd=programs.folder,
            input="apple hello\n",
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode != 0
        assert f"`ottla topics create {TOPIC}`" in done.stdout + done.stderr
    if programs.listener == "GRPC":
        ottla(cluster, "topics", "create", TOPIC)
        with stopping_server() as (stopping, was_called):
            # A program that starts slowly may miss its first deadlines before it reaches this server.
            with publishing(programs, [",".join([stopping] * 30 + [nodes]), TOPIC]):
                pass
            assert was_called()
        assert len(stored(cluster)) == 100


def test_a_failed_record_waits_for_a_retry_with_its_error(programs: Programs, tmp_path: Path) -> None:
    data, output = tmp_path / "ottla-data", tmp_path / "lines"
    with Embedded(data, nodes=1, processes=True) as embedded:
        embedded.topic(TOPIC)
        node = LocalCluster(data)
        ottla(node, "produce", TOPIC, "rotten")
        with working(programs, [addresses(programs, node, [1]), TOPIC], output, count=1):
            wait_until(lambda: len(received(output)) >= 3, output)  # the list has it after its third failure
            wait_until(lambda: "the fruit is rotten" in ottla(node, "retries", "list", GROUP), output)


def test_the_proxy_of_the_environment_is_ignored(
    programs: Programs, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some libraries never use a proxy for loopback, so the first address is one that only the proxy reaches."""
    with company_proxy() as requests:
        ottla(cluster, "topics", "create", TOPIC)
        port = os.environ["https_proxy"].rpartition(":")[2]
        monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-Dhttps.proxyHost=127.0.0.1 -Dhttps.proxyPort={port}")
        address = addresses(programs, cluster, [1])
        with publishing(programs, [f"{address.replace('127.0.0.1', HOST)},{address}", TOPIC]):
            pass
    assert requests == []


def test_two_variables_connect_to_a_secure_cluster(
    programs: Programs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data, output = tmp_path / "ottla-data", tmp_path / "lines"
    with Embedded(data, nodes=1, processes=True, secure=True) as secure:
        secure.topic(TOPIC)
        login = base64.b64encode(b"admin:" + (data / "admin.password").read_bytes()).decode()
        monkeypatch.setenv("CA_FILE", str(data / "certs/ca.pem"))
        monkeypatch.setenv("AUTHORIZATION", f"Basic {login}")
        arguments = [addresses(programs, LocalCluster(data), [1]), TOPIC]
        with working(programs, arguments, output, count=1), publishing(programs, arguments):
            until(output, 100)
