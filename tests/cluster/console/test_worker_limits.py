"""One user cannot take all places in the worker, although each of its live streams has many operations."""

import asyncio

import pytest

from ottla.cluster.console import worker_process
from ottla.cluster.console.routes import ApiRequest
from ottla.cluster.console.worker_process import REQUESTS_MAX, ConsoleWorker, WorkerBusyError
from ottla.cluster.security.caller import Caller
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.metadata_cache import MetadataCache


def test_one_user_leaves_room_in_the_worker_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ConsoleWorker, "_peer_access", lambda _: None)
    monkeypatch.setattr(worker_process._WorkerSlot, "running_process", lambda _: asyncio.Event().wait())

    async def run() -> None:
        worker = ConsoleWorker(NodeConfig(), MetadataCache(), None)
        callers = [Caller("User:eve", f"10.0.0.{each}", "", "HTTP") for each in range(REQUESTS_MAX)]
        callers.append(Caller("User:anna", "10.0.0.1", "", "HTTP"))
        tasks = [asyncio.create_task(worker.relay(ApiRequest("GET", "/retries", "", b"", each))) for each in callers]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for each in tasks:
            each.cancel()
        *_, last_of_eve, of_anna = await asyncio.gather(*tasks, return_exceptions=True)
        assert isinstance(of_anna, asyncio.CancelledError)
        assert isinstance(last_of_eve, WorkerBusyError)

    asyncio.run(run())
