"""The web console of a node. Its pages and its API are loaded at the first request.

`console_routes.py` lists the objects that answer the API.
"""

import asyncio
from importlib import import_module
from typing import TYPE_CHECKING

from ottla.cluster.console.history.client_streams import ClientStreams
from ottla.cluster.console.site.node_urls import console_nodes
from ottla.cluster.console.site.paths import API, OPENAPI, is_console_path
from ottla.cluster.listeners.http.open_calls import OpenCalls
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.node_events import NodeEvents
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.endpoints import listeners
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.prometheus import MetricFamilies

if TYPE_CHECKING:
    from collections.abc import Sequence

    from ottla.cluster.console.history.node_observer import NodeObserver
    from ottla.cluster.console.history.observed_node import ConnectedClients
    from ottla.cluster.console.site.api import ConsoleApi
    from ottla.cluster.console.site.pages import ConsolePages
    from ottla.cluster.console.site.shared_sessions import SharedSessions
    from ottla.cluster.console.worker_process import ConsoleWorker
    from ottla.cluster.listeners.http.peer import HttpPeer


class NodeConsole:
    """Owns the parts of the console that a node always has, and assembles the others at the first request."""

    def __init__(self, config: NodeConfig, security: NodeSecurity) -> None:
        self._config = config
        self._security = security.listeners
        self._peer_tls = security.peers
        self._calls = OpenCalls()
        self._sessions: SharedSessions | None = None
        self.observer: NodeObserver | None = None
        self.client_streams = ClientStreams()
        self.events: NodeEvents | None = None
        self._broker: Broker | None = None
        self._loading = asyncio.Lock()
        self._pages: ConsolePages | None = None
        self._api: ConsoleApi | None = None
        self._worker: ConsoleWorker | None = None

    def open_console(self, broker: Broker) -> None:
        """Create the parts that answer other nodes, once the data directory is open."""
        self._broker = broker
        http = [self._security[name] for name, endpoint in listeners(self._config).items() if endpoint.is_http]
        if self._config.console_enable and any(security.protocol.uses_sasl for security in http):
            from ottla.cluster.console.site.shared_sessions import SharedSessions

            self._sessions = SharedSessions(broker.rpc, broker.metadata, broker.clock)

    def observe_node(self, broker: Broker, kafka: Sequence[ConnectedClients], metrics: MetricFamilies) -> None:
        """Create the sampler, if the console is enabled."""
        if self._config.console_enable:
            from ottla.cluster.node.node_sampling import observe_broker

            self.observer = observe_broker(broker, [*kafka, self.client_streams], metrics)

    async def end_console_requests(self) -> None:
        """End all requests and streams of the API, so that pages move to other nodes; then end the worker."""
        await self._calls.close()
        if self._worker is not None:
            await self._worker.close()

    def has_path(self, path: str, /) -> bool:
        """Return whether the console is enabled and has this path."""
        return self._config.console_enable and is_console_path(path, has_lab=self._config.lab_enable)

    async def answer(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse | None:
        """Return the response, or None if it was streamed. Raises HttpPeerError, OSError."""
        if self._broker is not None and request.path.startswith(API) and request.path != OPENAPI:
            api = self._api or await self._load_api(self._broker)
            return await api.answer_api(request, sender)
        pages = self._pages or await self._load_pages()
        if self._broker is None:
            return await pages.answer_page(request, None)
        uses_tls = self._security[request.listener].protocol.uses_tls
        nodes = console_nodes(self._broker.image, request.listener, uses_tls=uses_tls)
        return await pages.answer_page(request, [node.url for node in nodes])

    async def _import_in_thread(self, module: str) -> None:
        """Import a module that would block the event loop for too long."""
        async with self._loading:
            await asyncio.to_thread(import_module, module)

    async def _load_pages(self) -> ConsolePages:
        await self._import_in_thread("ottla.cluster.console.site.pages")
        from ottla.cluster.console.site.pages import ConsolePages

        self._pages = self._pages or ConsolePages()
        return self._pages

    async def _load_api(self, broker: Broker) -> ConsoleApi:
        await self._import_in_thread("ottla.cluster.node.console_routes")
        from ottla.cluster.console.worker_process import ConsoleWorker
        from ottla.cluster.node.console_routes import ConsoleParts

        if self._api is None:
            assert self.observer is not None
            assert self.events is not None
            self._worker = ConsoleWorker(broker.config, broker.metadata, self._peer_tls)
            parts = ConsoleParts(broker, self._security, self._sessions, self.observer, self.events, self._worker)
            self._api = parts.assemble_api(self._calls)
        return self._api
