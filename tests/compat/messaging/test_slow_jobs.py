"""The `Pull` worker of examples/grpc/python."""

import time
from pathlib import Path

import pytest

from ottla.sync import Admin
from tests.compat.messaging.programs import build
from tests.compat.messaging.test_clean_stops import NACK_DELAY_S, TOPIC, errors, publish, values, wait_until, worker
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

SLOW_MS = 9000
"""Longer than the example's deadline."""


def test_a_job_outlasts_its_deadline_and_sigterm_and_a_failed_one_returns_later(tmp_path: Path) -> None:
    built = build("python", tmp_path)
    programs = built._replace(consume=[*built.consume[:-1], "jobs.py"])
    # The reason quotes half of an emoji, which is not UTF-8.
    source = next(tmp_path.rglob("jobs.py"))
    source.write_text(source.read_text("utf-8").replace("is rotten", "is rotten \\ud83d"), "utf-8")
    slow, other = tmp_path / "slow", tmp_path / "other"
    with three_nodes(tmp_path / "cluster") as cluster, Admin(cluster.bootstrap) as admin:
        ottla(cluster, "topics", "create", TOPIC, "--partitions", "1", "--replication-factor", "3")
        addresses = ",".join(node.addresses()["GRPC"] for node in cluster.nodes)
        publish(cluster, ["apple"])
        with worker(programs, addresses, slow, SLOW_MS) as busy:
            wait_until(lambda: values(slow), slow)
            busy.terminate()
            # This worker would get the job if its deadline passed.
            with worker(programs, addresses, other):
                assert busy.wait(LIMIT_S) == 0, errors(slow)
                assert [commit.offset for commit in admin.group_offsets("jobs").values() if commit] == [1]
                began_s = time.monotonic()
                publish(cluster, ["rotten"])
                wait_until(lambda: values(other).count("rotten") >= 2, other)
                assert time.monotonic() - began_s >= NACK_DELAY_S
                wait_until(
                    lambda: "ValueError: the fruit is rotten" in ottla(cluster, "retries", "list", "jobs"), other
                )
    assert values(slow) == ["apple"]
    assert set(values(other)) == {"rotten"}
