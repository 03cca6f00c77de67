"""A node's health over HTTP and gRPC while the others die and restart."""

import asyncio
import json
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

import pytest

from ottla.local.cluster import LocalCluster
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


def ready(address: str) -> dict[str, Any]:
    """Return the body of /readyz, whatever its status, or an empty dict if the node does not answer."""
    try:
        with urllib.request.urlopen(f"http://{address}/readyz", timeout=10) as answer:
            found: dict[str, Any] = json.load(answer)
    except urllib.error.HTTPError as error:
        found = {"status": error.code} | json.load(error)
    except OSError:
        return {}
    assert found["ready"] is (found["reason"] == "") is (found.get("status") != 503)
    return found


def health(address: str) -> str:
    """Run `ottla health`."""
    words = [sys.executable, "-m", "ottla", "health", "--address", address]
    done = subprocess.run(words, check=False, capture_output=True, text=True)
    assert (done.returncode == 0) is (done.stdout == "SERVING\n")
    return done.stdout.strip()


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(LIMIT_S):
        while True:
            if await asyncio.to_thread(condition):
                return
            await asyncio.sleep(0.1)


def test_the_last_of_three_nodes_says_who_is_missing(own_cluster: LocalCluster) -> None:
    """The HTTP and gRPC listeners agree, also after the majority is back."""
    last = own_cluster.nodes[2]

    async def run() -> None:
        assert ready(last.http)["ready"]
        assert health(last.grpc) == "SERVING"
        own_cluster.kill(1)
        own_cluster.kill(2)
        await until(lambda: "nodes 1 and 2 do not answer" in ready(last.http)["reason"])
        await until(lambda: health(last.grpc) == "NOT_SERVING")
        own_cluster.start(1)
        await until(lambda: bool(ready(last.http)["ready"]))
        await until(lambda: health(last.grpc) == "SERVING")

    asyncio.run(run())
