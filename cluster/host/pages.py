"""The health and metrics pages of a host. Its first node asks the others for theirs, and merges them."""

import asyncio
from collections.abc import Mapping, Sequence

import msgspec

from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.cluster.listeners.http.router import HttpPage, HttpRequest, HttpResponse, json
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.common.prometheus import OPENMETRICS, PLAIN, Family, MetricKind, Sample, labels, merge_pages, text
from ottla.kraft.metadata.errors import InvalidRequestError

HEALTH_KEYS = {"/readyz": "ready", "/startupz": "started"}
METRICS_PATHS = ("/metrics", "/public_metrics")
HEALTH_TIMEOUT_S = 0.8
"""Below the second that many health checks wait."""
METRICS_TIMEOUT_S = 4.0
FRESH_S = 0.5
"""Requests within this time share one answer. The health pages need no login, so they must not multiply work."""


class PageQuery(msgspec.Struct, frozen=True):
    """Asks a node for one of its own pages."""

    path: str
    accept: str = ""
    """The value of the HTTP header."""


GET_PAGE: RpcMethod[PageQuery, bytes] = RpcMethod("GetPage", PageQuery, bytes, TrafficClass.CLIENTS)


def host_pages(rpc: PeerRpc, node_ids: Sequence[int], own: Mapping[str, HttpPage]) -> dict[str, HttpPage]:
    """Answer for this node's own pages, and return those of the host by path. `node_ids` begins with the first node."""
    nodes = _NodePages(rpc, node_ids, own)
    pages: dict[str, HttpPage] = {path: _HealthPage(nodes, path) for path in HEALTH_KEYS}
    pages.update({path: _MetricsPage(nodes, path) for path in METRICS_PATHS})
    return pages


class _NodePages:
    def __init__(self, rpc: PeerRpc, node_ids: Sequence[int], own: Mapping[str, HttpPage]) -> None:
        self._node_ids = node_ids
        self._own = {path: own[path] for path in (*HEALTH_KEYS, *METRICS_PATHS)}
        self._peers = rpc.register(GET_PAGE, self)

    async def handle_rpc(self, query: PageQuery) -> bytes:
        if query.path not in self._own:
            raise InvalidRequestError(f"a node shares only the pages {', '.join(self._own)}")
        response = await self._own[query.path].get(HttpRequest("GET", query.path, "", {"accept": query.accept}, ""))
        return b"".join(response.body)

    async def query_all(self, query: PageQuery, timeout_s: float) -> dict[int, bytes | None]:
        calls = (self._peers.call_or_none(node_id, query, timeout_s) for node_id in self._node_ids)
        return dict(zip(self._node_ids, await asyncio.gather(*calls), strict=True))


class _HealthPage:
    def __init__(self, nodes: _NodePages, path: str) -> None:
        self._nodes = nodes
        self._path = path
        self._recent = RecentResult(self._merge_health, FRESH_S)
        self._final: HttpResponse | None = None

    async def get(self, _request: HttpRequest, /) -> HttpResponse:
        return self._final or await self._recent.get_recent()

    async def _merge_health(self) -> HttpResponse:
        key = HEALTH_KEYS[self._path]
        bodies = await self._nodes.query_all(PageQuery(self._path), HEALTH_TIMEOUT_S)
        silent = {key: False, "reason": "it does not answer"}
        states = {node_id: msgspec.json.decode(body) if body else silent for node_id, body in bodies.items()}
        failed = [node_id for node_id, state in states.items() if not state[key]]
        page = {**next(iter(states.values())), key: not failed}
        page["nodes"] = {node_id: state[key] for node_id, state in states.items()}
        # With security settings, the first node's page has no reason, because reasons may name topics.
        if "reason" in page:
            page["reason"] = "; ".join(f"node {node_id}: {states[node_id].get('reason')}" for node_id in failed)
        if warnings := [state["warning"] for state in states.values() if "warning" in state]:
            page["warning"] = warnings[0]
        response = json(503 if failed else 200, page)
        if self._path == "/startupz" and not failed:
            self._final = response
        return response


class _MetricsPage:
    def __init__(self, nodes: _NodePages, path: str) -> None:
        self._plain = RecentResult(_MergedMetrics(nodes, PageQuery(path, PLAIN)).fetch, FRESH_S)
        self._openmetrics = RecentResult(_MergedMetrics(nodes, PageQuery(path, OPENMETRICS)).fetch, FRESH_S)

    async def get(self, request: HttpRequest, /) -> HttpResponse:
        wants_openmetrics = "application/openmetrics-text" in request.headers.get("accept", "")
        return await (self._openmetrics if wants_openmetrics else self._plain).get_recent()


class _MergedMetrics:
    def __init__(self, nodes: _NodePages, query: PageQuery) -> None:
        self._nodes = nodes
        self._query = query

    async def fetch(self) -> HttpResponse:
        bodies = await self._nodes.query_all(self._query, METRICS_TIMEOUT_S)
        pages = [body or _not_ready(node_id) for node_id, body in bodies.items()]
        content_type = self._query.accept
        return HttpResponse(200, content_type, await merge_pages(pages, openmetrics=content_type == OPENMETRICS))


def _not_ready(node_id: int) -> bytes:
    """Stand in for a node that does not answer. The scrape succeeds, so `up` does not show that."""
    samples = [Sample(labels(node=node_id), 0)]
    return text([Family("ottla_ready", MetricKind.GAUGE, "0 for a node that does not answer.", samples)]).encode()
