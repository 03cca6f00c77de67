"""Old releases of Kafka's clients and tools produce, consume in a group and administer."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.compat.clients.programs import BUILD_S, EVERYTHING, HERE, LIMIT_S, fetch, java, python_with, run, tool
from tests.needs import OLD_PYTHON
from tests.support.client_cluster import Cluster, cluster

__all__ = ["cluster"]

pytestmark = pytest.mark.level("nightly")

JAVA_IN_CI = ("3.6.2", "4.3.1")
JAVA = (
    *("2.1.1", "2.2.2", "2.3.1", "2.4.1", "2.5.1", "2.6.3", "2.7.2", "2.8.2"),
    *("3.0.2", "3.1.2", "3.2.3", "3.3.2", "3.4.1", "3.5.2", "3.6.2", "3.7.2", "3.8.1", "3.9.1"),
    *("4.0.0", "4.1.0", "4.2.0", "4.3.1"),
)
TOOLS = "3.6.1"
SPRING_BOOT, SPRING_KAFKA = "3.2.12", "3.1.10"
SARAMA = "1.42.1"
CODEC_PACKAGES = ("lz4==4.3.2", "python-snappy==0.7.3", "zstandard==0.22.0", "cramjam==2.8.3")
PYTHON = {
    "confluent-kafka==2.3.0": ("confluent", ["delete records"]),
    "aiokafka==0.10.0": ("aio", ["delete records"]),
    "kafka-python==2.0.2": (
        "kafka_python_2",
        ["idempotent producer", "transactions", "commit: sync, async, given", "list offsets", "delete records"],
    ),
}
"""For each release: its program, and the checks for which it has no API."""
BASICS = ["create a topic", "produce", "consume in a group", "administer"]
NO_LOGGING = "org.slf4j:slf4j-nop:1.7.36"


def java_with(folder: Path, *artifacts: str) -> list[str]:
    """Download artifacts (`group:name:version`) with their dependencies, and return the `java` command."""
    dependency = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
    dependencies = "".join(dependency.format(*artifact.split(":")) for artifact in artifacts)
    pom = folder / "pom.xml"
    pom.write_text(
        "<project><modelVersion>4.0.0</modelVersion><groupId>ottla</groupId><artifactId>old</artifactId>"
        f"<version>1</version><dependencies>{dependencies}</dependencies></project>"
    )
    return java(pom, folder / "lib")


def passed_checks(command: list[str], nodes: Cluster, folder: Path) -> list[str]:
    outcome = run(command, nodes.kill_leader, folder / "errors")
    assert outcome.failed == [], outcome.errors
    return outcome.passed


@pytest.mark.parametrize(
    "version",
    [pytest.param(version, marks=pytest.mark.level("ci") if version in JAVA_IN_CI else ()) for version in JAVA],
)
@pytest.mark.needs("java")
def test_java_client(version: str, cluster: Cluster, tmp_path: Path) -> None:
    command = java_with(tmp_path, f"org.apache.kafka:kafka-clients:{version}", NO_LOGGING)
    passed = passed_checks([*command, str(HERE / "old" / "OldClient.java"), cluster.bootstrap], cluster, tmp_path)
    assert passed == [*BASICS, "transactions"]


@pytest.mark.needs("java")
def test_kafkas_tools(cluster: Cluster, tmp_path: Path) -> None:
    artifacts = (f"org.apache.kafka:{name}:{TOOLS}" for name in ("kafka_2.13", "kafka-tools"))
    command = java_with(tmp_path, NO_LOGGING, *artifacts)

    def output(main_class: str, options: str, lines: str = "") -> str:
        words = [
            *command,
            main_class,
            "--bootstrap-server",
            cluster.bootstrap,
            "--topic",
            "old-tools",
            *options.split(),
        ]
        process = subprocess.run(words, input=lines, capture_output=True, text=True, timeout=LIMIT_S, check=False)
        assert process.returncode == 0, process.stdout + process.stderr
        return process.stdout

    assert "Created topic" in output("kafka.admin.TopicCommand", "--create --partitions 1 --replication-factor 3")
    output("kafka.tools.ConsoleProducer", "", "one\ntwo\n")
    assert output("kafka.tools.ConsoleConsumer", "--group old-tools --from-beginning --max-messages 2") == "one\ntwo\n"
    assert output("kafka.tools.GetOffsetShell", "") == "old-tools:0:2\n"
    assert "ReplicationFactor: 3" in output("kafka.admin.TopicCommand", "--describe")
    output("kafka.admin.TopicCommand", "--delete")


@pytest.mark.needs("java")
def test_spring_boot(cluster: Cluster, tmp_path: Path) -> None:
    *command, jars = java_with(
        tmp_path,
        f"org.springframework.boot:spring-boot-starter:{SPRING_BOOT}",
        f"org.springframework.kafka:spring-kafka:{SPRING_KAFKA}",
        # Maven would choose the version of Kafka's client, which is too old for Spring Boot's logging.
        "org.slf4j:slf4j-api:2.0.16",
    )
    source = HERE / "old" / "SpringApplicationCheck.java"
    subprocess.run([tool("javac"), "-cp", jars, "-d", tmp_path, source], check=True, timeout=BUILD_S)
    passed = passed_checks([*command, f"{jars}:{tmp_path}", source.stem, cluster.bootstrap], cluster, tmp_path)
    assert passed == ["KafkaTemplate", "KafkaListener", "executeInTransaction"]


@pytest.mark.parametrize("release", PYTHON)
@pytest.mark.needs("old-python")
def test_python_client(release: str, cluster: Cluster, tmp_path: Path) -> None:
    program, missing = PYTHON[release]
    command = python_with(program, tmp_path / "venv", release, *CODEC_PACKAGES, python=OLD_PYTHON)
    outcome = run([*command, cluster.bootstrap], cluster.kill_leader, tmp_path / "errors")
    assert outcome.passed == [check for check in EVERYTHING if check not in missing], (outcome.failed, outcome.errors)


@pytest.mark.needs("go")
def test_sarama(cluster: Cluster, tmp_path: Path) -> None:
    module = shutil.copytree(HERE / "go", tmp_path / "go")
    fetch(["go", "get", f"github.com/IBM/sarama@v{SARAMA}"], module)
    fetch(["go", "mod", "tidy"], module)
    subprocess.run(["go", "build", "-o", tmp_path / "sarama", "./old_sarama"], cwd=module, check=True, timeout=BUILD_S)
    assert passed_checks([str(tmp_path / "sarama"), cluster.bootstrap], cluster, tmp_path) == BASICS
