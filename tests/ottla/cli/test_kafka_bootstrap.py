"""Like Kafka's tools, the Kafka-compatible commands wait for a broker that is still starting."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.cli.kafka import bootstrap
from ottla.client.errors import NoBrokerError

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize(("error", "waits_s"), [(ConnectionRefusedError, 60), (ConnectionAbortedError, 0)])
async def test_a_command_waits_only_while_nothing_listens(
    error: type[OSError], waits_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bootstrap, "_resolve", AsyncMock(side_effect=error("the reason")))
    began_s = asyncio.get_running_loop().time()
    with pytest.raises(NoBrokerError, match="kafka:9092: the reason"):
        await bootstrap.wait_for_grpc_listeners("kafka:9092", 60)
    assert round(asyncio.get_running_loop().time() - began_s) == waits_s


async def test_a_slow_node_gets_a_second_attempt_and_a_dead_one_beside_it_does_not(monkeypatch):
    async def resolve(address):
        await asyncio.sleep({"dead:9092": 3600, "far:9092": 5, "near:9092": 0}[address])
        return Mock(address=address.replace("9092", "9090")), "cluster"

    monkeypatch.setattr(bootstrap, "_resolve", resolve)
    monkeypatch.setattr(bootstrap, "_grpc_problem", AsyncMock(return_value=""))
    assert await bootstrap.grpc_listeners("dead:9092,far:9092") == "far:9090"
    async with asyncio.timeout(bootstrap.TIMEOUT_S + 1):
        assert await bootstrap.grpc_listeners("dead:9092,near:9092") == "near:9090"
