"""Which containers of a compose project count as nodes, and at which addresses a test reaches them."""

import json
import re
import subprocess
from typing import Any
from unittest.mock import Mock

import docker
import psutil
import pytest

from ottla.chaos.errors import ChaosError
from ottla.chaos.targets.compose import Listener, client_address, running_nodes
from ottla.chaos.targets.compose_project import ONE_OFF_LABEL, SERVICE_LABEL, _connect, refuse_other_test, service_of
from ottla.chaos.targets.service_containers import END_SCRIPT, RUN_SCRIPT
from tests.cluster.settings.container import DOCKERFILE

SERVER = " ".join(
    word for words in re.findall(r"(?m)^(?:ENTRYPOINT|CMD) (.*)", DOCKERFILE) for word in json.loads(words)
)
OUR_NODE = [Listener(9093, "KAFKA_HOST", "192.168.1.5", 19291), Listener(9092, "KAFKA", "node1", 9092)]
FORMER_KAFKA = [Listener(9092, "KAFKA_HOST", "localhost", 9092), Listener(19092, "KAFKA_DOCKER", "broker", 19092)]
STANDALONE = [Listener(9090, "GRPC", "127.0.0.1", 9090), Listener(9092, "KAFKA", "127.0.0.1", 9092)]


def container(service: str, state: str = "running", command: str = SERVER, *, is_one_off: bool = False) -> Any:
    labels = {SERVICE_LABEL: service, ONE_OFF_LABEL: str(is_one_off)}
    return {"Id": "abc", "State": state, "Command": command, "Labels": labels}


def test_nodes_have_any_name_and_other_containers_are_left_alone() -> None:
    others = [
        container("certs", "exited", "python -m ottla.local.compose_secrets"),
        container("node7", command="ottla consume orders"),
        container("node3", is_one_off=True),
    ]
    nodes = running_nodes([container("node2"), container("broker", command="ottla server"), *others])
    assert list(map(service_of, nodes)) == ["broker", "node2"]


@pytest.mark.parametrize(("state", "command"), [("paused", "unpause"), ("exited", "start")])
def test_a_cluster_that_is_not_ready_is_refused(state: str, command: str) -> None:
    with pytest.raises(ChaosError, match=f"docker compose {command} node2"):
        running_nodes([container("node1"), container("node2", state)])


def test_a_second_test_is_refused() -> None:
    with pytest.raises(ChaosError, match="docker stop abc"):
        refuse_other_test([container("node1"), container("chaos", is_one_off=True)])


@pytest.mark.parametrize(
    ("listeners", "published", "address"),
    [
        (OUR_NODE, None, "node1:9092"),
        (OUR_NODE, [{"PrivatePort": 9093, "PublicPort": 19291}], "192.168.1.5:19291"),
        (OUR_NODE, [{"PrivatePort": 9092, "PublicPort": 9092}, {"PrivatePort": 9093}], ""),
        (FORMER_KAFKA, None, "broker:19092"),
        (FORMER_KAFKA, [{"PrivatePort": 9092, "PublicPort": 9092}], "localhost:9092"),
        (STANDALONE, None, ""),
        (STANDALONE, [{"PrivatePort": 9092, "PublicPort": 9092}], "127.0.0.1:9092"),
    ],
)
def test_a_test_uses_a_listener_that_it_can_reach(listeners: list[Listener], published: Any, address: str) -> None:
    assert client_address(listeners, "KAFKA", published) == address


@pytest.mark.needs("linux")
def test_an_ended_command_leaves_no_child_to_process_1() -> None:
    command = "sh -c 'echo $$; exec sleep 600'; echo continued"
    words = ["sh", "-c", RUN_SCRIPT, "sh", command]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True, start_new_session=True) as shell:
        group, child = shell.stdout.readline().strip(), int(shell.stdout.readline())
        with subprocess.Popen(["sh", "-c", END_SCRIPT, "sh", group]):
            assert shell.wait() >= 0, "the shell has died of a signal, and has not waited for its child"
        assert not psutil.pid_exists(child)
        assert not shell.stdout.read()


def test_the_engine_is_the_one_that_the_command_docker_would_use(tmp_path, monkeypatch):
    (tmp_path / "config.json").write_text('{"currentContext": "current"}', encoding="utf-8")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", "")
    monkeypatch.delenv("DOCKER_CONTEXT", raising=False)
    # With these, nothing connects.
    monkeypatch.setattr(docker, "APIClient", lambda host, **_: host)
    monkeypatch.setattr(docker, "from_env", lambda **_: Mock(api="DOCKER_HOST"))
    for name in ("current", "chosen"):
        docker.ContextAPI.create_context(name, host=f"unix://{tmp_path}/{name}.sock")
    assert _connect().endswith("/current.sock")
    monkeypatch.setenv("DOCKER_CONTEXT", "chosen")
    assert _connect().endswith("/chosen.sock")
    monkeypatch.setenv("DOCKER_CONTEXT", "gone")
    with pytest.raises(ChaosError, match="context gone does not exist"):
        _connect()
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/host.sock")
    assert _connect() == "DOCKER_HOST"
