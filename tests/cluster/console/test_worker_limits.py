"""The limits of the worker: for the operations of one user, and for its restarts."""

import asyncio
import shutil
import sys

import pytest

from ottla.cluster.console import worker_process
from ottla.cluster.console.routes import ApiRequest
from ottla.cluster.console.worker_process import REQUESTS_MAX, ConsoleWorker, WorkerBusyError, WorkerUnavailableError
from ottla.cluster.security.caller import Caller
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.metadata_cache import MetadataCache
from tests.support.timeouts import LIMIT_S


def test_one_user_leaves_room_in_the_worker_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ConsoleWorker, "_peer_access", lambda _: None)
    monkeypatch.setattr(worker_process._WorkerSlot, "running_process", lambda _: asyncio.Event().wait())

    async def run() -> None:
        worker = ConsoleWorker(NodeConfig(), MetadataCache(), None)
        callers = [Caller("User:eve", f"10.0.0.{each}", "", "HTTP") for each in range(REQUESTS_MAX)]
        callers.append(Caller("User:anna", "10.0.0.1", "", "HTTP"))
        tasks = [
            asyncio.create_task(worker.call_worker(ApiRequest("GET", "/retries", "", b"", each))) for each in callers
        ]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for each in tasks:
            each.cancel()
        *_, last_of_eve, of_anna = await asyncio.gather(*tasks, return_exceptions=True)
        assert isinstance(of_anna, asyncio.CancelledError)
        assert isinstance(last_of_eve, WorkerBusyError)

    asyncio.run(run())


@pytest.mark.parametrize("program", [shutil.which("false"), "/missing"])
def test_a_worker_that_keeps_failing_starts_after_a_pause(program: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ConsoleWorker, "_peer_access", lambda _: None)
    monkeypatch.setattr(worker_process, "RESTART_PAUSES_S", (0, 1000))
    monkeypatch.setattr(sys, "executable", program)

    async def run() -> None:
        worker = ConsoleWorker(NodeConfig(), MetadataCache(), None)

        async def refusal() -> str:
            with pytest.raises(WorkerUnavailableError) as error:
                await worker.call_worker(ApiRequest("GET", "/retries", "", b"", Caller("User:anna", "", "", "HTTP")))
            return str(error.value)

        async with asyncio.timeout(LIMIT_S):
            while "has failed 2 times: try again in" not in await refusal():  # noqa: ASYNC110
                await asyncio.sleep(0)
        worker._general._backoff.restart_at_s -= 1000
        assert "times" not in await refusal()
        await worker.close()

    asyncio.run(run())
