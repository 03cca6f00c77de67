"""The pages that Prometheus scrapes."""

import asyncio
from typing import Protocol

from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, json, refusal
from ottla.cluster.listeners.http_addresses import http_address
from ottla.cluster.metrics import exporter_names, kafka_names, redpanda_names
from ottla.cluster.metrics.cluster_facts import ClusterCollector
from ottla.cluster.node.node_survey import FRESH_S, NodeSurvey
from ottla.common.prometheus import OPENMETRICS, PLAIN, Family, render
from ottla.kraft.metadata_cache import Metadata

SPELLINGS = {"strimzi": kafka_names.STRIMZI, "confluent": kafka_names.CONFLUENT}


class MetricNames(Protocol):
    """Names metrics the way one kind of dashboard expects."""

    async def families(self, query: str) -> list[Family]:
        """Return all metric families with their current values."""
        ...


class NodeMetrics:
    """/metrics: this node, with the names of Kafka's JMX beans."""

    def __init__(self, node: NodeSurvey, names: str) -> None:
        """names: a key of SPELLINGS, from the setting `metrics.names`."""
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
        found = (http_address(each.listeners, request.listener) for each in brokers)
        targets = [each for each in found if each]
        if not targets:
            return refusal(503, "this node knows no nodes yet: it is not in a cluster")
        return json(200, [{"targets": targets}])


class MetricsPage:
    """Renders metrics in the format that the client prefers.

    Clients that send the same request within a second receive the same text, so many slow clients need no more memory
    than a few.
    """

    def __init__(self, dialect: MetricNames, shared_labels: str = "") -> None:
        self._shared_labels = shared_labels
        self._dialect = dialect
        self._writing = asyncio.Lock()
        self._written: HttpResponse | None = None
        self._written_s = 0.0
        self._written_for = ("", False)

    async def get(self, request: HttpRequest, /) -> HttpResponse:
        """Return OpenMetrics if the client accepts it, otherwise Prometheus' text format."""
        openmetrics = "application/openmetrics-text" in request.headers.get("accept", "")
        wanted = (request.query, openmetrics)
        async with self._writing:
            now_s = asyncio.get_running_loop().time()
            stale = now_s - self._written_s >= FRESH_S or wanted != self._written_for
            if self._written is None or stale:
                families = await self._dialect.families(request.query)
                body = await render(families, openmetrics=openmetrics, shared=self._shared_labels)
                self._written = HttpResponse(200, OPENMETRICS if openmetrics else PLAIN, body)
                self._written_s, self._written_for = now_s, wanted
            return self._written
