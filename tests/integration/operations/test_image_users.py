"""The image runs under other user ids, and its errors say how to get there."""

import re
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.integration.operations.compose import COMMAND_S, Compose, build, docker
from tests.needs import succeeds
from tests.support.security_page import until

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker"), pytest.mark.timeout(900)]

AS_ON_OPENSHIFT = ("--user", "1000670000:0")


@pytest.fixture(scope="module", autouse=True)
def _image() -> None:
    build(Compose("ottla-users"))


@pytest.fixture
def volume() -> Iterator[str]:
    name = docker("volume", "create", f"ottla-users-{uuid.uuid4()}")
    yield name
    docker("volume", "rm", name)


@contextmanager
def serving(*options: str) -> Iterator[str]:
    container = docker("run", "--detach", *options, "ottla")

    def is_ready() -> bool:
        assert docker("inspect", "-f", "{{.State.Running}}", container) == "true", output_of("logs", container)
        return succeeds("docker", "exec", container, "ottla-ready")

    try:
        until(is_ready)
        yield container
    finally:
        docker("rm", "--force", "--volumes", container)


def output_of(*words: str) -> str:
    done = subprocess.run(["docker", *words], capture_output=True, text=True, timeout=COMMAND_S, check=False)
    return done.stdout + done.stderr


def advised(pattern: str, *options: str) -> list[str]:
    """Start a node that must refuse its data directory, and return the words of its advice that match."""
    error = output_of("run", "--rm", *options, "ottla")
    advice = re.search(pattern, error)
    assert advice, error
    assert "Traceback" not in error
    return advice[0].split()


@pytest.mark.parametrize(
    ("options", "folder"),
    [
        (AS_ON_OPENSHIFT, "/var/lib/ottla"),
        (("--read-only", "--tmpfs", "/var/lib/ottla"), "/var/lib/ottla"),
        ((*AS_ON_OPENSHIFT, "--volume", "/var/lib/kafka/data"), "/var/lib/kafka/data"),
    ],
    ids=["group-0", "tmpfs", "kafka-volume"],
)
def test_the_node_serves_and_other_users_get_no_access(options: tuple[str, ...], folder: str) -> None:
    with serving(*options) as container:
        assert docker("exec", container, "find", folder, "-name", ".lock") == f"{folder}/.lock"
        assert docker("exec", container, "find", folder, "-type", "d", "-perm", "/o=rwx") == ""


@pytest.mark.parametrize("folder", ["/var/lib/ottla", "/var/lib/kafka/data"])
def test_the_advice_for_a_new_volume_and_for_that_of_another_user_works(volume: str, folder: str) -> None:
    mount = ("--volume", f"{volume}:{folder}")
    first, second = ("--user", "1000:1000", *mount), (*AS_ON_OPENSHIFT, *mount)
    with serving(*first, *advised(r"--group-add \d+", *first)) as container:
        docker("exec", container, "ottla", "topics", "create", "orders")

    docker("run", "--rm", "--user", "root", *mount, "ottla", *advised(r"chown -R \d+", *second), folder)
    with serving(*second) as container:
        assert "orders" in docker("exec", container, "ottla", "topics", "list")
