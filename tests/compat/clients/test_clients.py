"""Real Kafka clients use all their features on three nodes, and continue when a leader is killed."""

import time
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from tests.compat.clients.programs import AT_LEAST_ONCE, BUILDERS, EVERYTHING, FAILOVER, built, python, run, with_needs
from tests.needs import only_with
from tests.support.client_cluster import FRAMEWORKS, IN_HERE, Cluster, cluster
from tests.support.timeouts import LIMIT_S

__all__ = ["cluster"]


@pytest.fixture(scope="module")
def made(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """The command of a program that has to be built."""
    name = str(request.param)
    return [name, *built(name, tmp_path_factory.mktemp("built") / name)]


def _nightly(name: str) -> object:
    codec = [only_with("lz4")] if name == "kafka_python" else []
    return pytest.param(name, marks=[pytest.mark.level("nightly"), *codec])


@pytest.mark.parametrize("name", [IN_HERE[0], *map(_nightly, IN_HERE[1:])])
def test_a_client_finds_what_it_expects(name: str, cluster: Cluster, tmp_path: Path) -> None:
    _look(name, python(name), cluster, tmp_path)


@pytest.mark.level("nightly")
@pytest.mark.parametrize("name", [pytest.param(IN_HERE[0], marks=pytest.mark.level("ci")), *IN_HERE[1:]])
def test_a_client_goes_on_when_its_leader_is_killed(name: str, cluster: Cluster, tmp_path: Path) -> None:
    _fail_over(name, python(name), cluster, tmp_path)


@pytest.mark.level("nightly")
@pytest.mark.parametrize("made", with_needs(BUILDERS), indirect=True)
def test_a_client_with_its_own_toolchain(made: list[str], cluster: Cluster, tmp_path: Path) -> None:
    name, *command = made
    _look(name, command, cluster, tmp_path)
    _fail_over(name, command, cluster, tmp_path)


@pytest.mark.level("nightly")
def test_librdkafkas_admin_client_finds_the_next_controller(cluster: Cluster) -> None:
    """It looks up the controller only on connect or refresh, with Apache Kafka too, so the test forces a refresh.
    Requests that it sends before it notices the broken connection are lost, and it does not retry admin requests.
    """
    errors: list[object] = []
    settings: dict[str, Any] = {
        "bootstrap.servers": cluster.bootstrap,
        "topic.metadata.refresh.interval.ms": 500,
        "log_level": 0,
        "error_cb": errors.append,
    }
    admin = AdminClient(settings)
    # This connects the client to every node, so that it cannot learn the next controller from a new connection.
    admin.list_consumer_groups().result(LIMIT_S)
    controller = admin.list_topics(timeout=LIMIT_S).controller_id
    try:
        cluster.kill(controller)
        limit_s = time.monotonic() + LIMIT_S
        while not errors:
            admin.poll(0.05)
            assert time.monotonic() < limit_s, "it has not noticed"
        admin.create_topics([NewTopic("after", 1, 2)])["after"].result(LIMIT_S)
        assert admin.list_topics(timeout=LIMIT_S).controller_id != controller
    finally:
        cluster.heal()


def _look(name: str, command: list[str], cluster: Cluster, folder: Path) -> None:
    outcome = run([*command, cluster.bootstrap], cluster.kill_leader, folder / "errors")
    assert outcome.failed == [], outcome.errors
    assert outcome.passed == FRAMEWORKS.get(name, EVERYTHING)


def _fail_over(name: str, command: list[str], cluster: Cluster, folder: Path) -> None:
    try:
        words = [*command, cluster.bootstrap, "failover"]
        outcome = run(words, cluster.kill_leader, folder / "errors")
        assert cluster.killed, "nobody asked for a leader to be killed"
    finally:
        cluster.heal()
    assert outcome.failed == [], outcome.errors
    assert outcome.passed == (AT_LEAST_ONCE if name == "streams" else FAILOVER)
