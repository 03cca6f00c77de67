"""The stock Kafka modules of Testcontainers start the image, as docs/python/testing.md says."""

import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer

from tests.compat.clients.programs import go, java, node
from tests.integration.operations.compose import Compose, build, docker
from tests.support.examples import example
from tests.support.timeouts import LIMIT_S

HERE = Path(__file__).parent
RUN_S = 600

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker"), pytest.mark.timeout(1200)]


@pytest.fixture(scope="module", autouse=True)
def _image() -> Iterator[None]:
    build(Compose("ottla-testcontainers"))
    docker("tag", "ottla", "ottla:8.0.0")
    with pytest.MonkeyPatch.context() as patch:
        # Ryuk is a third-party image that removes the containers that a killed test leaves behind.
        patch.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")
        # These would pull an image, to check Docker and to find its host from within a container.
        patch.setenv("TESTCONTAINERS_CHECKS_DISABLE", "true")
        patch.setenv("TESTCONTAINERS_HOST_OVERRIDE", "127.0.0.1")
        yield


def output_of(*command: str) -> list[str]:
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines()


@pytest.mark.needs("java")
def test_java_and_spring_boot(tmp_path: Path) -> None:
    command = java(HERE / "java/pom.xml", tmp_path / "jars")
    subprocess.run(["javac", "-cp", command[-1], "-d", tmp_path, HERE / "java/RoundTrip.java"], check=True)
    command[-1] += f":{tmp_path}"
    # The library asks for a newer API than Debian's Docker has.
    command.append(f"-Dapi.version={docker('version', '--format', '{{.Server.APIVersion}}')}")
    for variant in ("apache", "confluent", "deprecated", "spring"):
        assert "consumed apple" in output_of(*command, "RoundTrip", variant), variant


@pytest.mark.needs("go")
def test_go_and_a_stop_reaches_the_node(tmp_path: Path) -> None:
    assert output_of(*go(HERE / "go", ".", tmp_path / "round-trip"))[-2:] == ["consumed apple", "exit code 0"]


@pytest.mark.needs("node")
def test_node(tmp_path: Path) -> None:
    assert output_of(*node(HERE / "node", tmp_path), str(tmp_path / "round-trip.mjs")) == ["consumed apple"]


def consumed(bootstrap: str) -> bytes | None:
    producer = Producer({"bootstrap.servers": bootstrap})
    producer.produce("orders", b"apple")
    assert producer.flush(LIMIT_S) == 0
    settings = {"bootstrap.servers": bootstrap, "group.id": "billing", "auto.offset.reset": "earliest"}
    with closing(Consumer(settings)) as consumer:
        consumer.subscribe(["orders"])
        message = consumer.poll(LIMIT_S)
    return None if message is None else message.value()


def test_python() -> None:
    with KafkaContainer("ottla") as container:
        bootstrap = container.get_bootstrap_server()
        assert consumed(bootstrap) == b"apple"
    with KafkaContainer("ottla:8.0.0").with_kraft() as container:
        assert consumed(container.get_bootstrap_server()) == b"apple"
        container.get_wrapped_container().stop(timeout=int(LIMIT_S))
        assert container.get_wrapped_container().wait()["StatusCode"] == 0


def test_the_snippets_of_the_guide_are_those_that_run_here() -> None:
    programs = {"java": "java/RoundTrip.java", "go": "go/main.go", "js": "node/round-trip.mjs", "py": __file__}
    for language, program in programs.items():
        snippet = example(f"testcontainers/{language}")
        assert " ".join(snippet.split()) in " ".join((HERE / program).read_text("utf-8").split())
