"""The `Pull` workers of examples/grpc. That of Go runs with the race detector, since its goroutines share `Nodes`."""

import subprocess
import time
from pathlib import Path

import pytest

from ottla.sync import Admin
from tests.compat.clients.programs import BUILD_S
from tests.compat.messaging.programs import Programs, build
from tests.compat.messaging.test_clean_stops import NACK_DELAY_S, TOPIC, errors, publish, values, wait_until, worker
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

SLOW_MS = 9000
"""Longer than the example's deadline."""
WORKERS = {
    "python": ("jobs.py", "jobs.py", r"\ud83d", "ValueError"),
    "go": ("./bin/jobs", "jobs/main.go", r"\xf0\x9f", "main.RottenError"),
    "typescript": ("build/jobs.js", "build/jobs.js", r"\ud83d", "Error"),
}
"""The program, its source, half of an emoji in that language, and the name of its failure."""


def build_worker(language: str, root: Path) -> Programs:
    """Build a worker whose reason of a failure is not UTF-8."""
    built = build(language, root)
    program, source_name, half_emoji, _ = WORKERS[language]
    source = built.folder / source_name
    source.write_text(source.read_text("utf-8").replace("is rotten", f"is rotten {half_emoji}"), "utf-8")
    if language == "go":
        # A race makes the program exit with 66.
        for arguments in (["test", "-race", "./nodes"], ["build", "-race", "-o", "bin/", "./jobs"]):
            subprocess.run(["go", *arguments], cwd=built.folder, check=True, timeout=BUILD_S)
    return built._replace(consume=[*built.consume[:-1], program])


@pytest.mark.parametrize(
    "language",
    [
        "python",
        pytest.param("go", marks=pytest.mark.needs("go")),
        pytest.param("typescript", marks=pytest.mark.needs("node")),
    ],
)
def test_a_job_outlasts_its_deadline_and_sigterm_and_a_failed_one_returns_later(language: str, tmp_path: Path) -> None:
    programs, reason = build_worker(language, tmp_path), f"{WORKERS[language][-1]}: the fruit is rotten"
    slow, other = tmp_path / "slow", tmp_path / "other"
    with three_nodes(tmp_path / "cluster") as cluster, Admin(cluster.bootstrap) as admin:
        ottla(cluster, "topics", "create", TOPIC, "--partitions", "1", "--replication-factor", "3")
        addresses = ",".join(node.addresses()["GRPC"] for node in cluster.nodes)
        publish(cluster, ["apple"])
        with worker(programs, addresses, slow, SLOW_MS) as busy:
            wait_until(lambda: values(slow), slow)
            busy.terminate()
            # This worker would get the job if its deadline passed.
            with worker(programs, addresses, other) as second:
                assert busy.wait(LIMIT_S) == 0, errors(slow)
                assert [commit.offset for commit in admin.group_offsets("jobs").values() if commit] == [1]
                began_s = time.monotonic()
                publish(cluster, ["rotten"])
                wait_until(lambda: values(other).count("rotten") >= 2, other)
                assert time.monotonic() - began_s >= NACK_DELAY_S
                wait_until(lambda: reason in ottla(cluster, "retries", "list", "jobs"), other)
                # The worker begins at the first node, so all its calls fail at once.
                cluster.kill(1)
                publish(cluster, ["pear"])
                wait_until(lambda: "pear" in values(other), other)
                second.terminate()
                assert second.wait(LIMIT_S) == 0, errors(other)
    assert values(slow) == ["apple"]
    assert set(values(other)) == {"rotten", "pear"}
