"""The first node of a host answers for the health and the metrics of all its nodes."""

import asyncio
import json
from typing import Any

import pytest

from ottla.cluster.host.pages import FRESH_S, host_pages
from ottla.cluster.listeners.http import router
from ottla.cluster.listeners.http.router import HttpPage, HttpRequest, HttpResponse
from ottla.cluster.node.metrics_pages import MetricsPage
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.peers.rpc import PeerRpc
from ottla.common.prometheus import OPENMETRICS, PLAIN, Family, MetricKind, Sample, labels, single_series
from ottla.simulator.loop import simulate


class _Node:
    def __init__(self, node_id: int, host: Any) -> None:
        self.health = {"ready": True, "started": True, "reason": ""}
        self.rpc = PeerRpc(node_id, host, host, lambda *_: ())
        metrics = MetricsPage(self, labels(node=node_id))
        own: dict[str, HttpPage] = {"/readyz": self, "/startupz": self, "/metrics": metrics, "/public_metrics": metrics}
        self.pages = host_pages(self.rpc, [1, 102, 103], own)

    async def get(self, _request: HttpRequest, /) -> HttpResponse:
        return router.json(200, self.health)

    async def families(self, _query: str) -> list[Family]:
        hostile = Family("a_total", MetricKind.COUNTER, "A.", [Sample(labels(group="\n# HELP "), 7)])
        return [single_series("ottla_ready", MetricKind.GAUGE, "Ready.", 1), hostile]


class _Host:
    """Three nodes, with their network and address book."""

    def __init__(self) -> None:
        self.nodes = {node_id: _Node(node_id, self) for node_id in (1, 102, 103)}

    def find(self, node_id: int) -> int:
        return node_id

    async def call(self, node_id: int, method: str, request: bytes, *_: object) -> bytes:
        if node_id not in self.nodes:
            raise PeerGoneError("down")
        return await self.nodes[node_id].rpc.endpoints[method].serve(request)

    async def get(self, path: str, accept: str = "") -> tuple[int, str]:
        await asyncio.sleep(2 * FRESH_S)
        response = await self.nodes[1].pages[path].get(HttpRequest("GET", path, "", {"accept": accept}, "HTTP"))
        return response.status, b"".join(response.body).decode()


@pytest.mark.virtual_time
async def test_a_host_is_ready_while_all_nodes_are_and_stays_started() -> None:
    host = _Host()
    assert [(await host.get(path))[0] for path in ("/readyz", "/startupz")] == [200, 200]
    host.nodes[102].health |= {"ready": False, "reason": "orders-0 is lost", "warning": "full"}
    del host.nodes[103]
    assert [(await host.get(path))[0] for path in ("/readyz", "/startupz")] == [503, 200]
    page = json.loads((await host.get("/readyz"))[1])
    assert page["reason"] == "node 102: orders-0 is lost; node 103: it does not answer"
    assert (page["nodes"], page["warning"]) == ({"1": True, "102": False, "103": False}, "full")
    del host.nodes[1].health["reason"]
    assert "orders" not in (await host.get("/readyz"))[1]


@pytest.mark.parametrize("accept", [PLAIN, OPENMETRICS])
def test_the_series_of_all_nodes_are_grouped_by_family(accept: str) -> None:
    host = _Host()
    del host.nodes[102]
    lines = simulate(host.get("/metrics", accept))[1].splitlines()
    assert [line for line in lines if not line.startswith("#")] == [
        *(f'ottla_ready{{node="{node_id}"}} {int(node_id != 102)}' for node_id in (1, 102, 103)),
        *(f'a_total{{node="{node_id}",group="\\n# HELP "}} 7' for node_id in (1, 103)),
        *(f'ottla_metrics_dropped_series{{node="{node_id}"}} 0' for node_id in (1, 103)),
    ]
    comments = [line.split()[1] for line in lines if line.startswith("#")]
    assert comments == ["HELP", "TYPE"] * 3 + ["EOF"] * (accept == OPENMETRICS)
