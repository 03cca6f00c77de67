"""Starts, stops and describes a local cluster, for the command line, the demo and tests."""

import asyncio
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self, cast

import grpc
import grpc.aio
from grpc_health.v1 import health_pb2, health_pb2_grpc

from ottla.client.admin import Admin
from ottla.client.pushback import pushback_s
from ottla.client.security.client_config import ClientConfig
from ottla.client.security.secured_channel import SecuredChannel
from ottla.common.commands import command_line
from ottla.common.http_proxy import NO_GRPC_PROXY
from ottla.common.wording import named_nodes
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.local import processes
from ottla.local.errors import LocalClusterError
from ottla.local.layout import LocalNode, find_nodes, write_configs
from ottla.local.ports import check_ports
from ottla.local.processes import ProcessState
from ottla.local.security_files import SecurityFiles
from ottla.v1 import admin_pb2, admin_pb2_grpc

POLL_S = 0.05
# Generous, because a busy machine may need it; a node that ends is detected at once.
UP_TIMEOUT_S = 150.0
STOP_TIMEOUT_S = 60.0
REQUEST_TIMEOUT_S = 1.0


class NodeStatus(NamedTuple):
    """A line of `ottla local status`."""

    node_id: int
    pid: int | None
    state: str
    role: str
    """The node's role in the metadata quorum: leader, follower or unknown."""
    grpc: str
    kafka: str
    http: str
    config: str


class LocalCluster:
    """The cluster in a directory."""

    def __init__(self, folder: Path) -> None:
        """Open an existing cluster. Raises LocalClusterError if there is none."""
        self.folder = folder.absolute()
        self.nodes = find_nodes(self.folder)
        self.security = SecurityFiles(self.folder)

    @classmethod
    def init(
        cls,
        folder: Path,
        *,
        nodes: int = 3,
        base_port: int = 19090,
        settings: Mapping[str, str] | None = None,
        secure: bool = False,
    ) -> Self:
        """Create the files of a new cluster. Raises LocalClusterError, also if one of its ports is in use.

        Args:
            secure: With TLS, logins, ACLs and an audit log.
        """
        check_ports(base_port, nodes)
        write_configs(folder, nodes, base_port, settings or {}, secure=secure)
        return cls(folder)

    @property
    def bootstrap(self) -> str:
        """The gRPC addresses as host:port,..."""
        return ",".join(node.grpc for node in self.nodes)

    @property
    def is_secure(self) -> bool:
        """Whether the cluster was created with TLS and an admin."""
        return self.security.ca.exists() and self.nodes[0].uses_tls("GRPC")

    def admin_access(self) -> ClientConfig | str:
        """Return the first argument for a client that may do everything. Raises ClientConfigError."""
        return ClientConfig.from_file(self.security.admin_file) if self.is_secure else self.bootstrap

    def admin_channel(self, node: LocalNode) -> grpc.aio.Channel:
        """Return a new channel to one node, with the admin's login if there is one. Raises ClientConfigError."""
        has_login = self.is_secure and self.security.admin_file.exists()
        return _channel(node, ClientConfig.from_file(self.security.admin_file) if has_login else None)

    def node(self, node_id: int) -> LocalNode:
        """Return a node by its id. Raises LocalClusterError."""
        for node in self.nodes:
            if node.node_id == node_id:
                return node
        known = ", ".join(str(node.node_id) for node in self.nodes)
        raise LocalClusterError(f"there is no node {node_id} in {self.folder}; its node ids are {known}")

    def start_stopped(self) -> list[LocalNode]:
        """Start all nodes that are not running, and return them. Raises LocalClusterError.

        Starts none if a file cannot be read. An interrupt stops those already started. Without a running event loop,
        three nodes start in a third of the time (see `forking`).
        """
        for node in self.nodes:
            node.settings()
        started = [node for node in self.nodes if processes.state(node) is ProcessState.STOPPED]
        try:
            for node in started:
                processes.start(node)
        except KeyboardInterrupt:
            self._stop_nodes(started)
            raise
        return started

    async def up(self, started: Sequence[LocalNode] | None = None, *, timeout_s: float = UP_TIMEOUT_S) -> None:
        """Wait until all nodes serve.

        Raises LocalClusterError. An interrupt stops the started nodes.

        Args:
            started: The result of `start_stopped`; None calls it.
        """
        if started is None:
            started = self.start_stopped()
        try:
            await self.wait_serving([node.node_id for node in self.nodes], timeout_s)
        except asyncio.CancelledError:
            self._stop_nodes(started)
            raise

    async def enable_backup(self) -> str:
        """Give the running cluster a folder as its object store, unless it has one. Returns the store's URL."""
        async with Admin(self.admin_access()) as admin:
            if not (url := (await admin.backup_status()).url):
                url = f"file://{self.folder.resolve()}/backup"
                all_brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
                await admin.alter_configs(all_brokers, set_={URL_KEY: url})
        return url

    def start(self, node_id: int) -> int:
        """Start a node, and return its process id."""
        return processes.start(self.node(node_id))

    def kill(self, node_id: int) -> int:
        """Kill a node with SIGKILL."""
        node = self.node(node_id)
        pid = processes.send(node, signal.SIGKILL)
        processes.wait_gone(node, STOP_TIMEOUT_S)
        return pid

    def pause(self, node_id: int) -> int:
        """Pause a node with SIGSTOP."""
        return processes.send(self.node(node_id), signal.SIGSTOP)

    def resume(self, node_id: int) -> int:
        """Resume a node with SIGCONT."""
        return processes.send(self.node(node_id), signal.SIGCONT)

    def stop(self, node_id: int) -> int:
        """Stop a node with SIGTERM, which moves its leaderships first, and wait for its end. A paused node is resumed
        first.

        Raises LocalClusterError.
        """
        node = self.node(node_id)
        if processes.state(node) is ProcessState.PAUSED:
            processes.send(node, signal.SIGCONT)
        pid = processes.send(node, signal.SIGTERM)
        self._await_end(node)
        return pid

    def down(self) -> list[int]:
        """Stop all nodes, and return the ids of those that were running. Paused nodes are resumed first."""
        return self._stop_nodes(self.nodes)

    def _stop_nodes(self, nodes: Sequence[LocalNode]) -> list[int]:
        running = [node for node in nodes if processes.state(node) is not ProcessState.STOPPED]
        for node in running:
            if processes.state(node) is ProcessState.PAUSED:
                processes.send(node, signal.SIGCONT)
            processes.send(node, signal.SIGTERM)
        for node in running:
            self._await_end(node)
        return [node.node_id for node in running]

    async def status(self) -> list[NodeStatus]:
        """Return the process and role of every node."""
        return list(await asyncio.gather(*(self._status(node) for node in self.nodes)))

    async def wait_serving(self, node_ids: Sequence[int], timeout_s: float = UP_TIMEOUT_S) -> None:
        """Wait until these nodes have joined the cluster and serve clients. Raises LocalClusterError with their
        logs.
        """
        waiting = {node_id: self.node(node_id) for node_id in node_ids}

        async def wait(node: LocalNode) -> None:
            await self._wait_serving(node)
            del waiting[node.node_id]

        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(*(wait(node) for node in tuple(waiting.values())))
        except TimeoutError:
            logs = "\n".join(f"the end of {node.log}:\n{processes.last_lines(node, 2)}" for node in waiting.values())
            raise LocalClusterError(
                f"{named_nodes(waiting, 'is', 'are')} not ready after {timeout_s:g} s; {logs}"
            ) from None

    async def _wait_serving(self, node: LocalNode) -> None:
        while not await _serves(node):
            if processes.state(node) is ProcessState.STOPPED:
                raise LocalClusterError(
                    f"node {node.node_id} exited during startup; the end of {node.log}:\n{processes.last_lines(node)}"
                )
            await asyncio.sleep(POLL_S)

    def _await_end(self, node: LocalNode) -> None:
        if not processes.wait_gone(node, STOP_TIMEOUT_S):
            raise LocalClusterError(
                f"node {node.node_id} has not stopped after {STOP_TIMEOUT_S:g} s; "
                f"`{command_line('ottla local kill {} --dir {}', node.node_id, node.folder)}`"
                f" ends it by force; see {node.log}"
            )

    async def _status(self, node: LocalNode) -> NodeStatus:
        state = processes.state(node)
        role = await _role(node, self.admin_channel(node)) if state is ProcessState.RUNNING else "unknown"
        return NodeStatus(
            node_id=node.node_id,
            pid=processes.pid(node),
            state=state.value,
            role=role,
            grpc=node.grpc,
            kafka=node.kafka,
            http=node.http,
            config=str(node.config),
        )


def _channel(node: LocalNode, login: ClientConfig | None = None) -> grpc.aio.Channel:
    if not node.uses_tls("GRPC"):
        return grpc.aio.insecure_channel(node.grpc, [NO_GRPC_PROXY])
    trust = {"security.protocol": "SSL", "ssl.truststore.location": node.settings().get("ssl.truststore.location")}
    return cast("grpc.aio.Channel", SecuredChannel(node.grpc, login or ClientConfig(trust), [NO_GRPC_PROXY]))


async def _serves(node: LocalNode) -> bool:
    """Ask without a login, so that a cluster also starts after the admin's password has changed."""
    async with _channel(node) as channel:
        try:
            stub: Any = health_pb2_grpc.HealthStub(channel)
            response = await stub.Check(health_pb2.HealthCheckRequest(service=""), timeout=REQUEST_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            await asyncio.sleep(pushback_s(error))
            return False
    return bool(response.status == health_pb2.HealthCheckResponse.SERVING)


async def _role(node: LocalNode, channel: grpc.aio.Channel) -> str:
    async with channel:
        try:
            cluster = await admin_pb2_grpc.AdminServiceStub(channel).DescribeCluster(
                admin_pb2.DescribeClusterRequest(), timeout=REQUEST_TIMEOUT_S
            )
        except grpc.aio.AioRpcError:
            return "unknown"
    if cluster.controller_id < 0:
        return "unknown"
    return "leader" if cluster.controller_id == node.node_id else "follower"
