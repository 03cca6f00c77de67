"""Like Kafka's tools, the Kafka-compatible commands wait for a broker that is still starting."""

import asyncio
from unittest.mock import AsyncMock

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
