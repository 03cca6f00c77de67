"""The pages and calls of a node's HTTP listeners. Until the data directory is open, they serve only health pages."""

import asyncio
from collections.abc import Iterable, Mapping

from ottla.cluster.console.history.call_metrics import ConsoleCallMetrics
from ottla.cluster.counters import NodeCounters
from ottla.cluster.failover.readiness import Readiness
from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.listeners.grpc.handlers.groups.controls import GrpcGroupControls
from ottla.cluster.listeners.grpc.handlers.messaging.get import GrpcGet
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.listeners.grpc.handlers.messaging.publish_atomic import GrpcPublishAtomic
from ottla.cluster.listeners.grpc.handlers.messaging.publish_conditional import GrpcPublishConditional
from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.listeners.grpc.handlers.messaging.read import GrpcRead
from ottla.cluster.listeners.grpc.handlers.messaging.scheduled import GrpcScheduled
from ottla.cluster.listeners.grpc.metrics import NO_METRICS
from ottla.cluster.listeners.http.connect import CALLS_MAX, ConnectCalls, UnaryCall
from ottla.cluster.listeners.http.guards import guarded_pages
from ottla.cluster.listeners.http.health import LivePage, ReadyPage, ReadyStatePage, StartupPage
from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.logins import HttpLogins
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.listeners.http.read_events import HttpRead
from ottla.cluster.listeners.http.router import HttpPage, HttpRouter
from ottla.cluster.listeners.http.server import HttpListener
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.metrics_pages import ClusterMetrics, MetricsPage, NodeMetrics, RedpandaMetrics, TargetsPage
from ottla.cluster.node.node_console import NodeConsole
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.node.node_survey import NodeSurvey
from ottla.cluster.node.platform import HostMember
from ottla.cluster.settings.cgroup_limits import read_shares
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.node_log import get_logger
from ottla.common.prometheus import labels
from ottla.storage.disk import Disk

log = get_logger("http")


class HttpEndpoints:
    """Owns the HTTP listeners of a node and their pages."""

    def __init__(self, config: NodeConfig, endpoints: Iterable[Endpoint], node_security: NodeSecurity) -> None:
        """Bind the HTTP listeners. Raises ListenerError."""
        security = node_security.listeners
        self.counters = NodeCounters()
        bodies = BodyBudget(read_shares(config).http_bodies_bytes)
        self.listeners = [
            HttpListener(endpoint, security[endpoint.name], SendBudget.of(config.for_listener(endpoint.name)), bodies)
            for endpoint in endpoints
            if endpoint.is_http
        ]
        self._config = config
        self._logins = HttpLogins(security)
        self._hides_reasons = bool(config.authorizer_class_name) or any(
            listener.requires_login for listener in security.values()
        )
        self._pages: dict[str, HttpPage] = {"/livez": LivePage(), **self._readiness_pages(None)}
        self.console = NodeConsole(config, node_security)
        self.call_metrics = (
            ConsoleCallMetrics(self.console.client_streams, self.counters.traffic)
            if config.console_enable
            else NO_METRICS
        )
        self._calls = ConnectCalls(self.call_metrics)
        self._origins = AllowedOrigins(config.http_allowed_origins.replace(",", " ").split())
        self._read = HttpRead(security, self._origins, self._calls.capacity, self.call_metrics)

    def _readiness_pages(self, readiness: Readiness | None) -> dict[str, HttpPage]:
        ready = ReadyStatePage(readiness) if self._hides_reasons else ReadyPage(readiness)
        return {"/readyz": ready, "/startupz": StartupPage(readiness, hides_reason=self._hides_reasons)}

    async def serve_endpoints(self, advertised: Mapping[str, Endpoint]) -> None:
        """Serve until cancelled. Requests may use the host names of the `advertised` endpoints."""
        names = [endpoint.host for endpoint in advertised.values()]
        hosts = AllowedHosts([*names, *self._config.http_allowed_hosts.split(",")])
        site = HttpRouter(hosts, self._pages, self._origins, self._logins, self._calls, self.console, self._read)
        if self._config.console_enable:
            for listener in self.listeners:
                scheme = "https" if listener.security.protocol.uses_tls else "http"
                log.info("web console", url=f"{scheme}://{advertised[listener.endpoint.name].address}")
        async with asyncio.TaskGroup() as tasks:
            for listener in self.listeners:
                tasks.create_task(listener.run(site))

    def opened(self, broker: Broker, disk: Disk, listeners: Iterable[KafkaListener], host: HostMember | None) -> None:
        """Add the pages and calls that need a broker, once the data directory is open."""
        kafka = list(listeners)

        def connections() -> dict[str, int]:
            return {listener.endpoint.name: listener.connections for listener in kafka}

        node = NodeSurvey(broker, disk, self.counters, connections)
        metrics = NodeMetrics(node, self._config.metrics_names)
        node_label = labels(node=broker.node_id) if self._config.nodes_on_host > 1 else ""
        pages: dict[str, HttpPage] = {
            **self._readiness_pages(broker.readiness),
            "/metrics": MetricsPage(metrics, node_label),
            "/metrics/cluster": MetricsPage(ClusterMetrics(node, broker.survey)),
            "/metrics/targets": TargetsPage(broker.metadata),
            "/public_metrics": MetricsPage(RedpandaMetrics(node, broker.survey), node_label),
        }
        if host is not None:
            pages |= host.share_pages(broker, pages)
        self.console.open_console(broker)
        self.console.observe_node(broker, kafka, metrics)
        self._pages |= guarded_pages(pages, broker.authorizer)
        publish = GrpcPublish(
            broker.messaging.publish,
            broker.clock,
            self.counters.requests,
            broker.messaging.delays,
            RequestMemory(),
            broker.lease,
        )
        atomic = GrpcPublishAtomic(
            broker.messaging.atomic_publish, broker.clock, self.counters.requests, broker.lease, broker.admin
        )
        # Idle workers leave half of the calls to the others.
        waiting = SharedLimit(CALLS_MAX // 2)
        pull = GrpcPull(broker.messaging.pulls, broker.admin, broker.authorizer, self.counters.traffic, waiting)
        scheduled = GrpcScheduled(broker.messaging.schedules, publish)
        get = GrpcGet(broker.messaging.gets, publish, self.counters.requests, self.counters.traffic)
        controls = GrpcGroupControls(broker.group_controls, broker.admin, broker.clock)
        calls = {
            "Publish": UnaryCall(publish.publish),
            "PublishAtomic": UnaryCall(atomic.publish),
            "PublishConditional": UnaryCall(GrpcPublishConditional(publish, broker.messaging.conditional).publish),
            "PublishAtomicConditional": UnaryCall(atomic.publish_conditional),
            "Get": UnaryCall(get.get),
            "Schedule": UnaryCall(scheduled.schedule),
            "CancelScheduled": UnaryCall(scheduled.cancel),
            "ListScheduled": UnaryCall(scheduled.list_page),
            "CountScheduled": UnaryCall(scheduled.count),
            "Pull": UnaryCall(pull.pull, pull.undelivered),
            "Acknowledge": UnaryCall(pull.acknowledge),
            "PauseGroup": UnaryCall(controls.pause),
            "ResumeGroup": UnaryCall(controls.resume),
            "LimitGroup": UnaryCall(controls.limit),
            "PlanPurge": UnaryCall(controls.plan_purge),
            "PurgeGroup": UnaryCall(controls.purge),
        }
        self._calls.serve_calls(calls, broker.authorizer, broker.quotas, broker.full_disks)
        self._read.serve_readers(
            GrpcRead(broker.messaging.reads, broker.admin, broker.authorizer, broker.quotas, self.counters.traffic)
        )

    async def end_http_calls(self) -> None:
        """End all calls, so that their clients move to other nodes. Pages are still served."""
        await self.console.end_console_requests()
        await self._calls.close()
        await self._read.close()
