"""The part of the console's state that runs on every node: it samples the node, and answers the other nodes."""

import asyncio
from collections.abc import Coroutine
from typing import Any

import msgspec

from ottla.cluster.console.history.client_reporter import report_clients
from ottla.cluster.console.history.messages import (
    ASK_STATE,
    GetNodeClients,
    GetNodeState,
    GetSamples,
    GetSupportFiles,
    NodeSupportFiles,
    StateQuery,
    StateReply,
)
from ottla.cluster.console.history.observed_node import ObservedNode
from ottla.cluster.console.history.sampler import NodeSampler
from ottla.cluster.console.history.state_reporter import StateReporter
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.setup import RECENT_LINES
from ottla.cluster.peers.rpc import PeerRpc
from ottla.common.prometheus import render
from ottla.common.secret import without_url_secrets
from ottla.kraft.metadata.errors import InvalidRequestError

REPLY_VALUES_MAX = 500_000


class NodeObserver:
    """Owns the sampler, and the tasks of requests to other nodes."""

    def __init__(self, node: ObservedNode, rpc: PeerRpc) -> None:
        self.node = node
        self.nodes = rpc.register(ASK_STATE, self)
        """Sends requests to any node."""
        self._sampler = node.reporter.history = NodeSampler(node)
        self._reporter = StateReporter(node, self._sampler)
        self._reporting = asyncio.Lock()
        self._tasks: asyncio.TaskGroup | None = None

    async def run_observer(self) -> None:
        """Sample until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            try:
                await self._sampler.run_sampler()
            finally:
                self._tasks = None

    def start_request(self, request: Coroutine[Any, Any, None]) -> asyncio.Task[None] | None:
        """Run a request that may outlast the view that needs it. Returns None while the observer is not running."""
        if self._tasks is None:
            request.close()
            return None
        return self._tasks.create_task(request)

    async def handle_rpc(self, query: StateQuery) -> StateReply:
        """Answer any node, including this one."""
        match query:
            case GetNodeState(before_s):
                async with self._reporting:
                    return StateReply(state=await self._reporter.report_state(before_s))
            case GetSamples():
                return StateReply(samples=await self._samples(query))
            case GetNodeClients():
                return StateReply(clients=await report_clients(self.node, self._sampler.store))
            case GetSupportFiles():
                return StateReply(support=await self._support_files())

    async def _samples(self, query: GetSamples) -> list[list[list[float]]]:
        samples, values = [], 0
        async for key in in_slices(query.keys):
            samples.append([self._sampler.sample_at(key, at_s) async for at_s in in_slices(query.grid.times_s)])
            values += sum(map(len, samples[-1]))
            if values > REPLY_VALUES_MAX:
                raise InvalidRequestError(f"the samples have more than {REPLY_VALUES_MAX} values: ask for fewer")
        return samples

    async def _support_files(self) -> NodeSupportFiles:
        config = self.node.config
        # The text of a `Secret` does not contain it.
        settings = {field.encode_name: str(getattr(config, field.name)) for field in msgspec.structs.fields(config)}
        settings = {key: without_url_secrets(value) for key, value in settings.items()}
        settings |= {f"cluster:{key}": value for key, value in self.node.metadata.image.cluster_config.items()}
        metrics = await render(await self.node.metrics.families(""), openmetrics=False)
        return NodeSupportFiles(settings, b"".join(metrics).decode(), list(RECENT_LINES))
