"""Runs the caches of examples/grpc while nodes fail, and when they must start again."""

import shlex
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from subprocess import PIPE

import grpc
import pytest

from ottla.local.cluster import LocalCluster
from ottla.sync import Admin, Producer
from ottla.v1.messaging_pb2 import ReadRequest
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.compat.messaging.programs import Programs, Worker, build, readme_command, received, working
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("go")]

Caches = dict[Path, Worker]
"""The processes by their output."""


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> list[Programs]:
    """Both examples, with the cache in place of the consumer."""
    caches = []
    for language in ("python", "go"):
        built = build(language, tmp_path_factory.mktemp(language))
        *command, _addresses, _topic = shlex.split(readme_command(built, "cache"))
        caches.append(built._replace(consume=[*built.consume[: -len(command)], *command]))
    return caches


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with three_nodes(tmp_path_factory.mktemp("cluster")) as nodes:
        yield nodes


@contextmanager
def caching(programs: Sequence[Programs], cluster: LocalCluster, topic: str) -> Iterator[Caches]:
    arguments = [",".join(node.grpc for node in cluster.nodes), topic]
    with ExitStack() as stack:
        yield {
            program.folder / topic: stack.enter_context(working(program, arguments, program.folder / topic, 1))[0]
            for program in programs
        }


def errors(output: Path) -> str:
    return output.with_suffix(".errors").read_text("utf-8")


def until_all(caches: Caches, condition: Callable[[Path], bool]) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    for output, worker in caches.items():
        while not condition(output):
            assert worker.process.poll() is None, errors(output)
            assert time.monotonic() < deadline_s, (received(output)[-1:], errors(output))
            time.sleep(0.05)


def until_exact(caches: Caches, values: dict[str, str]) -> None:
    expected = {f"{key}={value}" for key, value in values.items()}
    until_all(caches, lambda output: [set(line) for line in received(output)[-1:]] == [expected])


def keys_at(address: str, topic: str) -> set[bytes]:
    request = ReadRequest(topic=topic, stop_when_caught_up=True, skip_deleted=True)
    with grpc.insecure_channel(address) as channel:
        responses = MessagingServiceStub(channel).Read(request, timeout=LIMIT_S)
        return {item.record.key for response in responses for item in response.records}


@contextmanager
def frozen(caches: Caches) -> Iterator[None]:
    for worker in caches.values():
        worker.process.send_signal(SIGSTOP)
    yield
    for worker in caches.values():
        worker.process.send_signal(SIGCONT)


def test_caches_are_exact_through_a_kill_a_pause_and_a_rolling_restart(
    programs: list[Programs], cluster: LocalCluster
) -> None:
    """Each fault hits the node that the previous one has sent the caches to. Any missed record changes the result."""
    ottla(cluster, "topics", "create", "prices", "--partitions", "3", "--config", "cleanup.policy=compact")
    faults = [(cluster.kill, cluster.start, 1), (cluster.pause, cluster.resume, 2)]
    faults += [(cluster.stop, cluster.start, node_id) for node_id in (3, 1, 2)]
    values: dict[str, str] = {}
    with caching(programs, cluster, "prices") as caches, Producer(cluster.bootstrap) as producer:
        until_exact(caches, values)
        for step, (fault, repair, node_id) in enumerate(faults):
            for key in list(values)[:3]:
                producer.send("prices", None, key=key.encode())
                del values[key]
            fault(node_id)
            changes = {f"{step}-{length}": "x" * length for length in range(10)} | {"step": str(step)}
            for key, value in changes.items():
                producer.send("prices", value.encode(), key=key.encode())
            producer.flush()
            values |= changes
            until_exact(caches, values)
            repair(node_id)
            ottla(cluster, "cluster", "check", "--nodes", "3", "--wait", f"{LIMIT_S:.0f}s")
    assert not any("rebuilding" in errors(output) for output in caches)


def test_caches_start_again_when_unread_records_were_deleted(programs: list[Programs], cluster: LocalCluster) -> None:
    ottla(cluster, "topics", "create", "stock", "--partitions", "1")
    with caching(programs, cluster, "stock") as caches:
        with Producer(cluster.bootstrap) as producer:
            producer.send_and_wait("stock", b"1", key=b"old")
        until_exact(caches, {"old": "1"})
        with frozen(caches):
            # This ends the calls, which would still receive the tombstone.
            cluster.down()
            cluster.start_stopped()
            ottla(cluster, "cluster", "check", "--nodes", "3", "--wait", f"{LIMIT_S:.0f}s")
            with Producer(cluster.bootstrap) as producer, Admin(cluster.bootstrap) as admin:
                producer.send_and_wait("stock", None, key=b"old")
                admin.delete_records("stock", 0)
                producer.send_and_wait("stock", b"2", key=b"new")
        until_exact(caches, {"new": "2"})


def test_caches_start_again_when_they_may_have_missed_a_tombstone(
    programs: list[Programs], cluster: LocalCluster
) -> None:
    """Compaction removes the old key with its tombstone, so only a new cache can lose it."""
    configs = {"cleanup.policy": "compact", "delete.retention.ms": "1000", "segment.ms": "100"}
    with Producer(cluster.bootstrap) as producer, Admin(cluster.bootstrap) as admin:
        admin.create_topic("rates", partitions=1, configs=configs | {"min.cleanable.dirty.ratio": "0"})
        producer.send_and_wait("rates", b"1", key=b"old")
        with caching(programs, cluster, "rates") as caches:
            until_exact(caches, {"old": "1"})
            with frozen(caches):
                # This ends the calls, which would still receive the tombstone.
                cluster.down()
                cluster.start_stopped()
                ottla(cluster, "cluster", "check", "--nodes", "3", "--wait", f"{LIMIT_S:.0f}s")
                producer.send_and_wait("rates", None, key=b"old")
                deadline_s = time.monotonic() + LIMIT_S
                while any(b"old" in keys_at(node.grpc, "rates") for node in cluster.nodes):
                    assert time.monotonic() < deadline_s, "the tombstone is not removed"
                    producer.send_and_wait("rates", b"2", key=b"new")
                    # Each record begins a segment. Without a pause, a busy host makes them faster than it compacts.
                    time.sleep(1)
            until_exact(caches, {"new": "2"})
    assert all("may have removed tombstones" in errors(output) for output in caches)


def test_two_languages_book_no_seat_twice_through_a_kill(programs: list[Programs], cluster: LocalCluster) -> None:
    ottla(cluster, "topics", "create", "seats", "--partitions", "3", "--config", "cleanup.policy=compact")
    addresses, seats = ",".join(node.grpc for node in cluster.nodes), [f"seat{number}" for number in range(200)]
    with ExitStack() as stack:
        processes, answers = [], []
        for program in programs:
            _input, command = readme_command(program, "seats").split("|")
            *words, _addresses, topic = shlex.split(command)
            words = [*program.consume[: -len(words)], *words, addresses, topic]
            process = subprocess.Popen(words, cwd=program.folder, stdin=PIPE, stdout=PIPE, encoding="utf-8")
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        for number, seat in enumerate(seats):
            for process in processes:
                print(seat, process.pid, file=process.stdin, flush=True)
            if number == len(seats) // 2:
                cluster.kill(1)
            answers += [process.stdout.readline().split() for process in processes if process.stdout]
    cluster.start(1)
    assert [seat for seat, _, answer in answers if answer == "booked"] == seats
