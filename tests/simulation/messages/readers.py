"""A client of Read on simulated brokers."""

import asyncio
from collections.abc import Callable
from typing import Any

import grpc.aio

from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.simulation.brokers import TOPIC


def stub_of(cluster: SimCluster, node_id: int) -> Any:
    return MessagingServiceStub(SimChannels(cluster).open(cluster.address(node_id)))


class Reader:
    """One call, with the responses that the test has taken from it."""

    def __init__(self, cluster: SimCluster, node_id: int, **fields: Any) -> None:
        self.call = stub_of(cluster, node_id).Read(pb.ReadRequest(**{"topic": TOPIC, "text": True, **fields}))
        self.responses: list[pb.ReadResponse] = []

    @property
    def cursor(self) -> str:
        return self.responses[-1].cursor

    @property
    def values(self) -> list[str]:
        return [received.record.value_text for response in self.responses for received in response.records]

    @property
    def skips(self) -> list[int]:
        return [partition for response in self.responses for partition in response.skipped_partitions]

    async def read_until(self, condition: Callable[[], object], within_s: float = 60) -> Reader:
        async with asyncio.timeout(within_s):
            while not condition():
                self.responses.append(await self.call.read())
        return self

    async def catch_up(self) -> Reader:
        return await self.read_until(lambda: any(response.caught_up for response in self.responses))

    async def read_value(self, value: str, within_s: float = 1) -> Reader:
        return await self.read_until(lambda: value in self.values, within_s)

    async def end(self, within_s: float = 60) -> str:
        """Read all responses, and return the call's status."""
        try:
            async with asyncio.timeout(within_s):
                async for response in self.call:
                    self.responses.append(response)
        except grpc.aio.AioRpcError as error:
            return f"{error.code().name}: {error.details()}"
        return "OK"


async def snapshot(cluster: SimCluster, node_id: int, **fields: Any) -> Reader:
    """Return a call that has read what exists now."""
    reader = Reader(cluster, node_id, stop_when_caught_up=True, **fields)
    assert await reader.end() == "OK"
    assert [response.caught_up for response in reader.responses] == [False] * (len(reader.responses) - 1) + [True]
    return reader
