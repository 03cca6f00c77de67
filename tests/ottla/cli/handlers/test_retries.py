"""`ottla retries` shows, retries or gives up on waiting records."""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE

import pytest

from ottla.app.app import App
from ottla.retries.core.policy import Exponential, Retry
from ottla.test_cluster.cluster import Cluster
from tests.ottla.cli.conftest import Ottla
from tests.support.timeouts import LIMIT_S


@pytest.mark.level("nightly")
def test_an_outage_is_shown_and_ended(ottla_cluster: Cluster) -> None:
    topic, group = ottla_cluster.topic(), ottla_cluster.group()
    app = App(group, bootstrap=ottla_cluster.grpc)
    calls: list[str] = []

    @app.listen(topic, retry=Retry(attempts=2, backoff=Exponential("100ms", "1h", 100), in_memory=1))
    async def handle(value: str) -> None:
        calls.append(value)
        raise ConnectionError("the database is down")

    async def run(line: str) -> str:
        """Run a command in another process."""
        command = [sys.executable, "-m", "ottla", *line.split(), "--bootstrap", ottla_cluster.grpc]
        ran = await asyncio.create_subprocess_exec(*command, stdout=PIPE)
        return (await ran.communicate())[0].decode()

    async def waits() -> bool:
        """The group commits the number of waiting records with its offsets."""
        listed = json.loads(await run(f"retries list {group} --json"))
        groups = json.loads(await run("groups list --json"))
        counts = [each["retries"] for each in groups if each["group"] == group]
        return "outage" in [each["state"] for each in listed] and counts == [10]

    async def work() -> None:
        ottla_cluster.send(topic, [("ann", "one"), ("ann", "two"), *((key, "other") for key in "abcdefghi")])
        async with app:
            await ottla_cluster.until(waits, timeout=LIMIT_S)
            listed = await run(f"retries list {group}")
            assert "ConnectionError: the database is down" in listed
            assert f"ottla retries give-up {group}" in listed
            assert "later records of its key: 1" in await run(f"retries show {group} 0")
            described = await run(f"groups describe {group}")
            assert "10 records are waiting for a retry" in described
            assert "outage" in described
            before = len(calls)
            await run(f"retries retry-now {group} 0")
            await ottla_cluster.until(lambda: len(calls) > before, timeout=LIMIT_S)
            assert json.loads(await run(f"retries give-up {group} 0 --json")) == {"given_up": 1, "requested": 0}
            (letter,) = await asyncio.to_thread(ottla_cluster.read, f"{group}.dead-letters", 1, timeout=LIMIT_S)
            assert letter.value == b"one"
        assert json.loads(await run(f"retries give-up {group} 2 --json")) == {"given_up": 0, "requested": 1}

    asyncio.run(work())


def test_a_group_without_retries_is_named(ottla: Ottla) -> None:
    ran = ottla("retries list nobody")
    assert ran.code != 0
    assert "group nobody has no retry log" in ran.err
