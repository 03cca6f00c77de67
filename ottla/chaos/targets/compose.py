"""The Ottla nodes of a compose project. Docker's API injects the faults, from the host or from a container."""

import asyncio
import inspect
import re
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

import msgspec

from ottla.chaos.errors import ChaosError
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets import node_listeners
from ottla.chaos.targets.compose_project import ComposeProject, addresses_of, docker_errors, is_one_off, service_of
from ottla.chaos.targets.ports import ACTIONS, TargetType
from ottla.chaos.targets.running import RunningTarget
from ottla.client.security.client_config import ENVIRONMENT_VARIABLE
from ottla.cluster.settings.endpoints import PEER
from ottla.cluster.settings.loopback import is_loopback
from ottla.common.commands import command_line
from ottla.common.concurrency import run_to_their_ends
from ottla.test_cluster.nodes import Action

WATCH_EVERY_S = 1.0
NOT_RUNNING = "start the cluster with `docker compose up -d --wait`"


class Listener(NamedTuple):
    """A listener of a node, with its advertised address."""

    bound_port: int
    name: str
    host: str
    port: int


class ComposeTarget(RunningTarget):
    """Implements ChaosTarget and NetworkTarget."""

    target_type: TargetType = "compose"
    actions = ACTIONS[target_type]
    watches: tuple[str, ...] = ("crash",)

    def __init__(self, project: ComposeProject) -> None:
        """Find the nodes, and read their settings. Raises ChaosError."""
        self._project = project
        self._containers: dict[int, str] = {}
        self._services: dict[int, str] = {}
        self._peer_ports: dict[int, int] = {}
        kafka, grpc = [], []
        with docker_errors("the nodes were not inspected"):
            for container in running_nodes(project.containers) or running_nodes(project.neighbours()):
                state, service = project.api.inspect_container(container["Id"]), service_of(container)
                node, listeners = self._read_listeners(service, state)
                if node in self._containers:
                    raise ChaosError(f"{self._services[node]} and {service} are both node {node}: stop one cluster")
                self._containers[node], self._services[node] = container["Id"], service
                self._peer_ports[node] = next(listener.bound_port for listener in listeners if listener.name == PEER)
                published = None if project.is_inside else container["Ports"]
                kafka.append(client_address(listeners, "KAFKA", published))
                grpc.append(client_address(listeners, "GRPC", published))
                if not kafka[-1]:
                    raise ChaosError(_unreachable(service, is_inside=project.is_inside))
                project.join_networks_of(state)
        if not self._containers:
            raise ChaosError(f"no Ottla node of the compose project {project.name} is running: {NOT_RUNNING}")
        super().__init__(",".join(kafka), ",".join(grpc) if all(grpc) else "")
        self.is_ottla = True
        self.description = f"the compose project {project.name}"
        self._cut_links: dict[int, Sequence[tuple[int, int]]] = {}
        self._dropped: dict[int, set[str]] = {}
        """The addresses to which each node loses its packets."""
        self._changing = asyncio.Lock()

    def _read_listeners(self, service: str, state: Any) -> tuple[int, list[Listener]]:
        """Return the id and the listeners of the node in a container. It blocks."""
        source = inspect.getsource(node_listeners)
        result = self._project.execute(state["Id"], ["python", "-I", "-c", source, *state["Args"]])
        if result.code:
            raise ChaosError(f"{service} must run the test's release of Ottla: reading its settings {result.failure}")
        return msgspec.json.decode(result.output, type=tuple[int, list[Listener]])

    def copy_login(self, folder: Path) -> Path | None:
        """Copy the client configuration that commands in a node's container use, and its CA. Raises ChaosError.

        Returns the new file, or None if the cluster is not secure.
        """
        container = next(iter(self._containers.values()))
        with docker_errors("the login of the secure cluster was not read"):
            environment = self._project.api.inspect_container(container)["Config"]["Env"]
            variables = dict(line.partition("=")[::2] for line in environment)
            if not variables.get(ENVIRONMENT_VARIABLE):
                return None
            config = PurePosixPath(variables[ENVIRONMENT_VARIABLE])
            for path in (config, config.with_name("ca.pem")):
                (folder / path.name).write_bytes(self._project.read_file(container, path))
        return folder / config.name

    async def open(self) -> None:
        await super().open()
        if stopped := set(self.ids) - self._containers.keys():
            raise ChaosError(f"the container of node {min(stopped)} is not running: {NOT_RUNNING}")

    async def perform(self, action: Action, node: int) -> None:
        async with self._changing:
            await self._project.perform(action, self._containers[node], f"node {node}")
            if action in ("kill", "stop"):
                self._dropped.pop(node, None)
            elif action == "start":
                await self._drop_packets()

    async def cut_links(self, fault: int, links: Sequence[tuple[int, int]]) -> None:
        async with self._changing:
            self._cut_links[fault] = links
            await self._drop_packets()

    async def _drop_packets(self) -> None:
        """Make the nodes' ARP entries match the cut links. A node that is down gets them when it starts."""
        links = {link for links in self._cut_links.values() for link in links}
        if not links and not any(self._dropped.values()):
            return
        states = await self._inspect_nodes()
        commands = {}
        for node in _nodes_with_status(states, "running", "paused"):
            addresses = {address for sender, peer in links if sender == node for address in addresses_of(states[peer])}
            if addresses != self._dropped.get(node, set()):
                # Before the command, so that the end of the fault also undoes a command that has failed halfway.
                self._dropped[node] = addresses
                commands[node] = ["drop", *addresses]
        await self._run_packet_loss(states, commands)

    async def silent_links(self, links: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        async with self._changing:
            states = await self._inspect_nodes()
            running = _nodes_with_status(states, "running")
            addresses = {link: self._peer_address(link[1]) for link in links if {*link} <= {*running}}
            commands: dict[int, list[str]] = {}
            for (node, _), address in addresses.items():
                commands.setdefault(node, ["probe"]).append(address)
            outputs = await self._run_packet_loss(states, commands)
        return [link for link, address in addresses.items() if address in outputs[link[0]].split()]

    async def _run_packet_loss(self, states: dict[int, Any], commands: dict[int, list[str]]) -> dict[int, str]:
        """Run `packet_loss` with the arguments for each node, and return its outputs."""

        async def run(node: int) -> str:
            advice = f"`docker compose restart {self._services[node]}` restores them"
            failure = f"the links of node {node} were not changed ({advice})"
            return await self._project.run_packet_loss(states[node], states[node]["Image"], commands[node], failure)

        return dict(zip(commands, await run_to_their_ends(map(run, commands)), strict=True))

    def _peer_address(self, node: int) -> str:
        return f"{self._services[node]}:{self._peer_ports[node]}"

    async def cut_off(self, container: Any, *, is_cut: bool) -> bool:
        """Make another container lose its packets to all nodes, or end that. Raises ChaosError.

        Returns whether its connections to all nodes time out.
        """
        states = await self._inspect_nodes()
        image, name = next(iter(states.values()))["Image"], container["Name"].lstrip("/")
        failure = f"the links of {name} were not changed (`docker restart {name}` restores them)"
        networks = container["NetworkSettings"]["Networks"].keys()
        addresses = [address for state in states.values() for address in addresses_of(state, networks) if is_cut]
        await self._project.run_packet_loss(container, image, ["drop", *addresses], failure)
        if not is_cut:
            return False
        probes = [self._peer_address(node) for node in states]
        return (await self._project.run_packet_loss(container, image, ["probe", *probes], failure)).split() == probes

    async def watch(self, recorder: HistoryRecorder) -> None:
        """Record nodes that Docker's restart policy has started again. A start by the test resets the count."""
        counts: dict[int, int] = {}
        while True:
            for node, state in (await self._inspect_nodes()).items():
                if state["RestartCount"] > counts.setdefault(node, state["RestartCount"]):
                    text = (
                        f"node {node} exited unexpectedly: see "
                        f"`{command_line('docker compose logs {}', self._services[node])}`"
                    )
                    recorder.record_violation("crash", text)
                counts[node] = state["RestartCount"]
            await asyncio.sleep(WATCH_EVERY_S)

    async def _inspect_nodes(self) -> dict[int, Any]:
        return await self._project.inspect(self._containers)


def running_nodes(containers: Sequence[Any]) -> list[Any]:
    """Return the containers that run `ottla server`. Raises ChaosError if one of them is down or paused."""
    # `docker compose run node1` creates a container that is not a node.
    nodes = [
        node
        for node in containers
        if re.match(r"((\S*/)?ottla(-entrypoint)? )+server\b", node["Command"]) and not is_one_off(node)
    ]
    for node in nodes:
        if (state := node["State"]) != "running":
            command, service = "unpause" if state == "paused" else "start", service_of(node)
            raise ChaosError(f"the container of {service} is {state}: run `docker compose {command} {service}`")
    return sorted(nodes, key=service_of)


def client_address(listeners: Sequence[Listener], protocol: str, published: Sequence[Any] | None) -> str:
    """Return the advertised address of a listener that the test can reach, or "".

    Args:
        protocol: "KAFKA" or "GRPC".
        published: The container's published ports if the test runs on the host, None if it runs in a container.
    """
    for bound_port, name, host, port in listeners:
        if published is None:
            is_reachable = port == bound_port and not is_loopback(host)
        else:
            is_published = (bound_port, port) in [(ours["PrivatePort"], ours.get("PublicPort")) for ours in published]
            # Only containers resolve the name of a service.
            is_reachable = is_published and (is_loopback(host) or "." in host)
        if name.startswith(protocol) and is_reachable:
            return f"{host}:{port}"
    return ""


def _unreachable(service: str, *, is_inside: bool) -> str:
    if not is_inside:
        return f"{service} publishes no Kafka listener for this machine: run the test with deploy/compose/chaos.yml"
    return (
        f"{service} advertises no Kafka listener that other containers can reach: add "
        f"`OTTLA_ADVERTISED_LISTENERS: GRPC://{service}:9090,KAFKA://{service}:9092` to its environment. With "
        f"Kafka's variables, add a listener such as DOCKER://{service}:19092 to those (docs/kafka/brokers.md)"
    )


def _nodes_with_status(states: dict[int, Any], *statuses: str) -> list[int]:
    return [node for node, state in states.items() if state["State"]["Status"] in statuses]
