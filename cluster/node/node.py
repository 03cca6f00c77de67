"""A node with its listeners: the composition root, which connects interfaces to the real disk, network and clock."""

import asyncio
import random
import socket
import time
from typing import NamedTuple

from ottla.cluster.console.forwarded_calls import ForwardedLogins
from ottla.cluster.console.lab.lab_network import LabNetwork
from ottla.cluster.console.lab.own_faults import LabProcess
from ottla.cluster.event_loop.pending_tasks import log_pending_tasks
from ottla.cluster.limits.address_quotas import AddressQuotas
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.admission import new_queues
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.registration import rpc_handlers
from ottla.cluster.listeners.grpc.server import GrpcListener
from ottla.cluster.listeners.http.server import HttpListener
from ottla.cluster.listeners.kafka.apis.table import KafkaServices, dispatcher
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaListener
from ottla.cluster.membership.old_levels import find_old_directory, migrate
from ottla.cluster.node.access.security_removal import record_access_controls, refuse_security_removal
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.environment import BrokerEnvironment
from ottla.cluster.node.http_endpoints import HttpEndpoints
from ottla.cluster.node.initial_topics import InitialTopics
from ottla.cluster.node.lifecycle import Lifecycle
from ottla.cluster.node.listener_services import grpc_services, kafka_services
from ottla.cluster.node.node_access import NodeAccess
from ottla.cluster.node.node_events import NodeEvents
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.node.platform import HostMember, HostPlatform, Platform
from ottla.cluster.node.startup_settings import complete_config, log_settings
from ottla.cluster.peers.incarnation import VERSION
from ottla.cluster.peers.node_network import NodeNetwork
from ottla.cluster.peers.standby_channels import keep_standby_channels
from ottla.cluster.settings.cgroup_limits import read_shares
from ottla.cluster.settings.endpoints import PEER, Endpoint, advertised, listeners, parse_voters
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.concurrency import run_uncancelled, run_until_first_ends
from ottla.common.histogram import Durations
from ottla.common.node_log import get_logger

log = get_logger("node")

# A shutdown that exceeds the time for moving leaderships by this much logs its pending tasks.
LINGER_S = 5.0


class NodeListeners(NamedTuple):
    """All client listeners of a node by protocol."""

    grpc: list[GrpcListener]
    kafka: list[KafkaListener]
    http: list[HttpListener]


class Node:
    """One node in this process: `run_node` until `stop`."""

    def __init__(
        self,
        config: NodeConfig,
        machine: Platform | None = None,
        process: LabProcess | None = None,
        host: HostMember | None = None,
    ) -> None:
        """Load the node's certificates. Raises ConfigurationError.

        The node runs on `machine`, by default on this one. With `process`, the lab can kill and pause it. `host` is
        given if it is one of several nodes of a host.
        """
        self._host = host
        self._process = process
        self._config = config
        self.security = NodeSecurity(config)
        self._platform = machine or HostPlatform()
        self.broker: Broker | None = None
        """The broker behind the listeners, once the data directory is open."""
        self._access: NodeAccess | None = None
        self._shares = read_shares(config)
        self._request_memory = RequestMemory(self._shares.grpc_requests_bytes)
        self._streams = StreamLimiter(self._shares.streams_bytes)
        self._signalled, self._stop_requested = asyncio.Event(), asyncio.Event()
        self.serving = asyncio.Event()
        """Set once the broker is unfenced and its listeners are open."""

    async def run_node(self) -> None:
        """Open the data directory, join the cluster and serve. Raises OttlaError when the node cannot run."""
        config = self._config
        log.info("starting", version=VERSION)
        log_settings(config)
        disk = self._platform.mount(config.log_dir)
        try:
            refuse_security_removal(disk, config, self.security.access_controls)
            http = HttpEndpoints(config, listeners(config).values(), self.security)
            http.counters.tls = self.security.tls_counters
            node_listeners = self._bind(http)
            ports = {listener.endpoint.name: listener.port for listener in node_listeners.grpc}
            ports |= {listener.endpoint.name: listener.port for listener in node_listeners.kafka}
            ports |= {listener.endpoint.name: listener.port for listener in node_listeners.http}
            peer_listen = listeners(config)[PEER]
            endpoints = advertised(config, ports, socket.gethostname())
            self.security.check_advertised_hosts(endpoints)
            self._config = complete_config(config, endpoints)
            network = NodeNetwork(
                config.node_id,
                peer_listen.address,
                self._cluster_id,
                self.security.peers,
                advertised=endpoints[PEER].address,
                shares=self._shares,
            )
            peer_network = self._platform.wrap_network(network)
            if config.lab_enable and config.console_enable:
                peer_network = LabNetwork(peer_network, config.node_id)
            environment = BrokerEnvironment(
                disk, peer_network, random.Random(), self._platform.wall_clock, http.counters
            )
            async with asyncio.TaskGroup() as tasks:
                serving_http = tasks.create_task(http.serve_endpoints(endpoints))
                closing = tasks.create_task(self._close_console_on_stop(http))
                renewing = tasks.create_task(self.security.run_renewals())
                try:
                    await self._serve(environment, node_listeners, endpoints, http, network)
                finally:
                    for grpc in node_listeners.grpc:
                        grpc.free_port()
                    for kafka in node_listeners.kafka:
                        kafka.free_port()
                serving_http.cancel()
                closing.cancel()
                renewing.cancel()
        finally:
            disk.close()
        log.info("stopped", node=config.node_id)

    def _bind(self, http: HttpEndpoints) -> NodeListeners:
        """Bind the gRPC and Kafka listeners. Raises ListenerError."""
        node_listeners = NodeListeners([], [], http.listeners)
        for name, endpoint in listeners(self._config).items():
            if endpoint.is_grpc:
                security, counters = self.security.listeners[name], http.counters.grpc_queues
                node_listeners.grpc.append(GrpcListener(endpoint, security, self._shares.grpc, counters))
            elif endpoint.is_kafka:
                limits = KafkaLimits.of(self._config.for_listener(name), self._shares)
                node_listeners.kafka.append(
                    KafkaListener(endpoint, limits, http.counters.requests, self.security.listeners[name])
                )
        return node_listeners

    async def _serve(
        self,
        environment: BrokerEnvironment,
        node_listeners: NodeListeners,
        endpoints: dict[str, Endpoint],
        http: HttpEndpoints,
        network: NodeNetwork,
    ) -> None:
        if old := find_old_directory(environment.disk):
            voters = parse_voters(self._config.controller_quorum_voters)
            migration = migrate(environment.disk, old, self._config.node_id, voters, network.grpc)
            # A task, so that its result can be read. `run_until_first_ends` awaits it.
            waiting = asyncio.create_task(migration)  # noqa: TID251
            await run_until_first_ends(waiting, self._signalled.wait(), self._stop_requested.wait())
            if self._signalled.is_set() or self._stop_requested.is_set():
                return
            environment = environment._replace(findings=waiting.result())
        broker = self.broker = await Broker.open(self._config, environment, endpoints)
        self.security.enforce_quotas(AddressQuotas(broker.metadata, broker.clock))
        http.opened(broker, environment.disk, node_listeners.kafka, self._host)
        try:
            await record_access_controls(broker.directory, self.security.access_controls)
            if self.security.is_configured:
                self._access = NodeAccess(broker, self.security)
            services = kafka_services(broker, environment, endpoints, http.counters.requests)
            if self._access is not None:
                services.log_dir.on_audit_event.add(self._access.audit.record_event)
            broker.produce.slow_requests.set_threshold(self._config.slow_request_threshold_ms)
            if self._config.console_enable:
                http.console.events = NodeEvents(broker, self._process, self._access.audit if self._access else None)
                memory = self._request_memory
                for_consoles = grpc_services(
                    broker, PEER, http.counters.requests, services.log_dir, memory, self._streams
                )
                steps = Dispatcher(broker.authorizer, broker.quotas, memory, self._streams, None, broker.full_disks)
                logins = ForwardedLogins(network.grpc)
                network.grpc.add_handlers(rpc_handlers(for_consoles, steps, logins))
            await self._run_broker(broker, node_listeners, services, http, network)
        finally:
            await run_uncancelled(self._end_calls(node_listeners, http))

    async def _end_calls(self, node_listeners: NodeListeners, http: HttpEndpoints) -> None:
        # HTTP clients are disconnected while the gRPC listeners close.
        await http.end_http_calls()
        for listener in node_listeners.grpc:
            await listener.close()

    async def _close_console_on_stop(self, http: HttpEndpoints) -> None:
        await self._stop_requested.wait()
        await http.console.end_console_requests()

    def stop_on_signal(self) -> bool:
        """Stop once the controller allows it; at the second call, stop without that. Returns False if the controlled
        shutdown has already begun.
        """
        if self._stop_requested.is_set():
            return False
        if self._signalled.is_set() or not self._config.safe_stop_timeout_ms:
            self.stop()
        self._signalled.set()
        return True

    async def _stop_when_safe(self, broker: Broker) -> None:
        await self._signalled.wait()
        if not self._stop_requested.is_set():
            await broker.stop_permission.wait(self._config.safe_stop_timeout_ms / 1000)
            if self._host is not None:
                await self._host.wait_for_turn_to_stop()
            self.stop()

    def stop(self) -> None:
        """Request a controlled shutdown."""
        if self._stop_requested.is_set():
            return
        self._stop_requested.set()
        max_wait_s = self._config.controlled_shutdown_timeout_ms / 1000 + LINGER_S
        asyncio.get_running_loop().call_later(max_wait_s, log_pending_tasks)

    async def _run_broker(
        self,
        broker: Broker,
        node_listeners: NodeListeners,
        services: KafkaServices,
        http: HttpEndpoints,
        network: NodeNetwork,
    ) -> None:
        lifecycle, counters, metrics = Lifecycle(broker), http.counters, http.call_metrics
        topics = InitialTopics(broker, self._config.translation.topics if self._config.translation else ())
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(lifecycle.run_broker())
            for listener in node_listeners.grpc:
                grpc = grpc_services(
                    broker,
                    listener.endpoint.name,
                    counters.requests,
                    services.log_dir,
                    self._request_memory,
                    self._streams,
                )
                queues = new_queues(self._config.queued_max_grpc_calls, self._shares.grpc, counters.grpc_queues)
                steps = Dispatcher(
                    broker.authorizer,
                    broker.quotas,
                    self._request_memory,
                    self._streams,
                    metrics,
                    broker.full_disks,
                    queues=queues,
                )
                await listener.start(grpc, steps)
                log.info("listening", name=listener.endpoint.name, address=listener.endpoint.address)
            background = [
                tasks.create_task(self._announce(broker, node_listeners, counters.loop_delays)),
                tasks.create_task(topics.create_topics()),
                tasks.create_task(self._stop_when_safe(broker)),
                tasks.create_task(self._stop_on_request(broker, lifecycle, node_listeners)),
                *(
                    tasks.create_task(self._open_kafka_listener(broker, kafka, services, topics))
                    for kafka in node_listeners.kafka
                ),
            ]
            if self._access is not None:
                background.append(tasks.create_task(self._access.run_access()))
            if self._host is not None:
                background.append(tasks.create_task(self._host.resize_host(broker)))
            if http.console.observer is not None:
                background.append(tasks.create_task(http.console.observer.run_observer()))
            if self.security.peers is not None and not self.security.peers.migrates:
                standby = keep_standby_channels(
                    network, broker.metadata, broker.addresses, broker.links, broker.node_id
                )
                background.append(tasks.create_task(standby))
            await running
            for task in background:
                task.cancel()

    async def _open_kafka_listener(
        self, broker: Broker, listener: KafkaListener, services: KafkaServices, topics: InitialTopics
    ) -> None:
        """Open a Kafka listener once the node is unfenced. Kafka clients regard topics missing from metadata as
        deleted.
        """
        await broker.lease.unfenced.wait()
        if self._access is not None:
            await self._access.ready.wait()
        # A client that came first would create these topics automatically, with other settings.
        await topics.attempted.wait()
        await listener.run(self._platform.wrap_responder(listener, dispatcher(services, listener.unsent)))

    async def _announce(self, broker: Broker, node_listeners: NodeListeners, loop_delays: Durations) -> None:
        await broker.lease.unfenced.wait()
        # Do not report "serving" before this node is a voter: an operator who sees all nodes serving may stop the only
        # voter.
        await broker.joiner.enrolled.wait()
        if self._access is not None:
            await self._access.ready.wait()
        for kafka in node_listeners.kafka:
            await kafka.opened.wait()
        for http in node_listeners.http:
            await http.opened.wait()
        broker.readiness.opened()
        for listener in node_listeners.grpc:
            listener.serving(True)
        self.serving.set()
        log.info("serving", node=broker.node_id, cluster_id=broker.image.cluster_id)
        if self._config.log_kafka_startup_line:
            log.info(
                "this is Ottla, but tools such as Testcontainers wait for these words of Kafka's log: Transitioning "
                f"from RECOVERY to RUNNING; [KafkaServer id={broker.node_id}] started; Kafka Server started"
            )
        if broker.image.acls and not broker.authorizer.enabled:
            # A new data directory does not show how its predecessor ran, and a restore may have brought the ACLs.
            log.warning("the cluster has ACLs, but this node does not enforce them", hint="set authorizer.class.name")
        await self._report_health(broker, node_listeners, loop_delays)

    async def _report_health(self, broker: Broker, node_listeners: NodeListeners, loop_delays: Durations) -> None:
        """Report the state of /readyz through gRPC's health service, at most half a session timeout late.

        The delay of the timer shows how busy the event loop is.
        """
        pause_s = self._config.broker_session_timeout_ms / 2000
        served = True
        while True:
            due_ns = time.perf_counter_ns() + int(pause_s * 1e9)
            await asyncio.sleep(pause_s)
            loop_delays.add(max(time.perf_counter_ns() - due_ns, 0))
            reason = broker.readiness.reason
            if served is not (not reason) and not self._stop_requested.is_set():
                served = not reason
                for listener in node_listeners.grpc:
                    listener.serving(served)
                if served:
                    log.info("serving again")
                else:
                    log.warning("not serving", reason=reason)

    async def _stop_on_request(self, broker: Broker, lifecycle: Lifecycle, node_listeners: NodeListeners) -> None:
        """Move the leaderships while the listeners are still open, so that clients learn the new leaders."""
        await self._stop_requested.wait()
        broker.readiness.stopping()
        if self._access is not None:
            # A topic can no longer be written when this was its last node.
            await self._access.audit.flush_briefly()
        lifecycle.stop()
        for listener in node_listeners.grpc:
            listener.stopping()

    def _cluster_id(self) -> str:
        return self.broker.lineage if self.broker is not None else ""
