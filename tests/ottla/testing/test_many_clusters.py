"""Two hundred tests, each with its own nodes, leak nothing and print nothing."""

import os
import tempfile
from pathlib import Path

import pytest

pytestmark = pytest.mark.level("nightly")

TESTS = """
import threading, time
import psutil, pytest

def left():
    return {each.name for each in threading.enumerate()}, psutil.Process().num_fds()

@pytest.fixture(scope="session", autouse=True)
def _nothing_is_left(ottla_cluster_factory):
    with ottla_cluster_factory(nodes=3) as cluster:
        cluster.send(cluster.topic(), ["1"])
    names, files = left()
    yield
    ends_s = time.monotonic() + 100
    while not (left()[0] <= names and left()[1] <= files):
        # gRPC closes sockets when it comes to it.
        assert time.monotonic() < ends_s, ((names, files), left())
        time.sleep(0.1)

@pytest.mark.parametrize("number", range(200))
@pytest.mark.ottla(fresh=True)
def test_it(ottla_cluster, number):
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["1"])
    with ottla_cluster.kill_leader(topic):
        ottla_cluster.send(topic, ["2"])
"""


def test_fresh_clusters_leave_nothing_behind(
    pytester: pytest.Pytester, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Other tests create folders in the machine's temporary folder at the same time. Only the reserved ports are shared.
    ports = Path(tempfile.gettempdir(), f"ottla-ports-{os.getuid()}")
    ports.touch(0o600)
    (tmp_path / ports.name).hardlink_to(ports)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess("-n", "2", "-p", "no:asyncio")
    result.assert_outcomes(passed=200)
    assert not result.stderr.lines, result.stderr.str()
    made = {each.name for each in tmp_path.iterdir()}
    assert not [each for each in made if each.startswith("ottla") and each != ports.name]
