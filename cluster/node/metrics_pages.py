"""The pages that Prometheus scrapes."""

import asyncio

from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, json, refusal
from ottla.cluster.listeners.http_addresses import http_address
from ottla.cluster.metrics import exporter_names, kafka_names, redpanda_names
from ottla.cluster.metrics.cluster_facts import ClusterCollector
from ottla.cluster.node.node_survey import FRESH_S, NodeSurvey
from ottla.common.prometheus import OPENMETRICS, PLAIN, Family, MetricFamilies, render
from ottla.kraft.metadata_cache import Metadata

SPELLINGS = {"strimzi": kafka_names.STRIMZI, "confluent": kafka_names.CONFLUENT}


class NodeMetrics:
    """/metrics: this node, with the names of Kafka's JMX beans."""

    def __init__(self, node: NodeSurvey, names: str) -> None:
        """Choose the spelling by `names`, the value of the setting `metrics.names`."""
        self._node = node
        self._spelling = SPELLINGS[names]

    async def families(self, _query: str) -> list[Family]:
        """Return this node's metrics as named in `kafka_names`."""
        return await kafka_names.families(await self._node.facts(), self._spelling)


class ClusterMetrics:
    """/metrics/cluster: the whole cluster, from any node, with the names of kafka_exporter.

    A server that scrapes several nodes uses `?from=one`: then only one of the scraped nodes returns metrics, and
    nothing is counted twice.
    """

    def __init__(self, node: NodeSurvey, cluster: ClusterCollector) -> None:
        self._node = node
        self._cluster = cluster

    async def families(self, query: str) -> list[Family]:
        """Return the cluster's metrics as named in `exporter_names`."""
        if "from=one" in query.split("&"):
            first = await self._cluster.is_scraped_first()
            if not first or not self._node.serves:
                return []
        return await exporter_names.families(await self._cluster.facts())


class RedpandaMetrics:
    """/public_metrics: this node, with the names of Redpanda."""

    def __init__(self, node: NodeSurvey, cluster: ClusterCollector) -> None:
        self._node = node
        self._cluster = cluster

    async def families(self, _query: str) -> list[Family]:
        """Return this node's metrics as named in `redpanda_names`."""
        return await redpanda_names.families(await self._node.facts(), await self._cluster.facts())


class TargetsPage:
    """/metrics/targets: all nodes of the cluster, for Prometheus' HTTP service discovery (`http_sd_configs`).

    https://prometheus.io/docs/prometheus/latest/http_sd. A node stays in the list until it is unregistered, so that a
    dead one is noticed. The addresses are those of the listener that received the request, where a node has it.
    """

    def __init__(self, metadata: Metadata) -> None:
        self._metadata = metadata

    async def get(self, request: HttpRequest, /) -> HttpResponse:
        """Return the targets, or 503 while no node is known: the server then keeps its previous list."""
        brokers = self._metadata.image.brokers.values()
        addresses = (http_address(broker.listeners, request.listener) for broker in brokers)
        targets = [address for address in addresses if address]
        if not targets:
            return refusal(503, "this node knows no nodes yet: it is not in a cluster")
        return json(200, [{"targets": targets}])


class MetricsPage:
    """Renders metrics in the format that the client prefers.

    Clients that send the same request within a second receive the same text, so many slow clients need no more memory
    than a few.
    """

    def __init__(self, names: MetricFamilies, shared_labels: str = "") -> None:
        self._shared_labels = shared_labels
        self._names = names
        self._render_lock = asyncio.Lock()
        self._cached: HttpResponse | None = None
        self._cached_s = 0.0
        self._cache_key = ("", False)

    async def get(self, request: HttpRequest, /) -> HttpResponse:
        """Return OpenMetrics if the client accepts it, otherwise Prometheus' text format."""
        openmetrics = "application/openmetrics-text" in request.headers.get("accept", "")
        cache_key = (request.query, openmetrics)
        async with self._render_lock:
            now_s = asyncio.get_running_loop().time()
            stale = now_s - self._cached_s >= FRESH_S or cache_key != self._cache_key
            if self._cached is None or stale:
                families = await self._names.families(request.query)
                body = await render(families, openmetrics=openmetrics, shared=self._shared_labels)
                self._cached = HttpResponse(200, OPENMETRICS if openmetrics else PLAIN, body)
                self._cached_s, self._cache_key = now_s, cache_key
            return self._cached
