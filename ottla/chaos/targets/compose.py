"""The cluster of Ottla's compose file. Docker's API injects the faults, from the host or from a container."""

import asyncio
import inspect
import io
import os
import re
import socket
import subprocess
import tarfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

from ottla.chaos.errors import ChaosError
from ottla.chaos.history import ViolationObserved
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets import packet_loss
from ottla.chaos.targets.ports import ACTIONS, TargetType
from ottla.chaos.targets.running import RunningTarget
from ottla.client.security.client_config import ENVIRONMENT_VARIABLE
from ottla.lab.nodes import Action

PROJECT_LABEL, SERVICE_LABEL = "com.docker.compose.project", "com.docker.compose.service"
ONE_OFF_LABEL = "com.docker.compose.oneoff"
GRPC_PORT, GRPC_HOST_PORT, KAFKA_PORT, KAFKA_HOST_PORT, PEER_PORT = 9090, 9091, 9092, 9093, 9190
"""The ports of the listeners in docker-compose.yml."""
METHODS = {"kill": "kill", "stop": "stop", "start": "start", "pause": "pause", "resume": "unpause"}
API_TIMEOUT_S = 120
"""Longer than the `stop_grace_period` of a node."""
WATCH_EVERY_S = 1.0
OUTPUT_MAX = 500
NOT_RUNNING = "start the cluster with `docker compose up -d --wait`"

T = TypeVar("T")


class ComposeTarget(RunningTarget):
    """Implements ChaosTarget and NetworkTarget."""

    target_type: TargetType = "compose"
    actions = ACTIONS[target_type]
    watches: tuple[str, ...] = ("crash",)

    def __init__(self, command: str = "") -> None:
        """Find the nodes. Raises ChaosError.

        Args:
            command: Selects the project, such as "docker compose". It is empty in a container of the project.
        """
        with _docker_errors("the containers were not found"):
            self._api = _connect()
            member = self._api.inspect_container(_first_container(command) if command else socket.gethostname())
            project = member["Config"]["Labels"][PROJECT_LABEL]
            containers = self._api.containers(all=True, filters={"label": f"{PROJECT_LABEL}={project}"})
        nodes = _running_nodes(
            project, [container for container in containers if command or container["Id"] != member["Id"]]
        )
        if command:
            kafka = [_published_address(container, KAFKA_HOST_PORT) for container in nodes.values()]
            grpc = [_published_address(container, GRPC_HOST_PORT) for container in nodes.values()]
        else:
            kafka, grpc = ([f"node{node}:{port}" for node in nodes] for port in (KAFKA_PORT, GRPC_PORT))
        super().__init__(",".join(kafka), ",".join(grpc))
        self.description = f"the compose project {project}"
        self._containers: dict[int, str] = {node: container["Id"] for node, container in nodes.items()}
        self._cut_links: dict[int, Sequence[tuple[int, int]]] = {}
        self._dropped: dict[int, set[str]] = {}
        """The addresses to which each node loses its packets."""
        self._changing = asyncio.Lock()

    def copy_login(self, folder: Path) -> Path | None:
        """Copy the client configuration that commands in a node's container use, and its CA. Raises ChaosError.

        Returns the new file, or None if the cluster is not secure.
        """
        container = next(iter(self._containers.values()))
        with _docker_errors("the login of the secure cluster was not read"):
            variables = dict(
                line.partition("=")[::2] for line in self._api.inspect_container(container)["Config"]["Env"]
            )
            if not variables.get(ENVIRONMENT_VARIABLE):
                return None
            config = PurePosixPath(variables[ENVIRONMENT_VARIABLE])
            for path in (config, config.with_name("ca.pem")):
                chunks, _ = self._api.get_archive(container, str(path))
                with tarfile.open(fileobj=io.BytesIO(b"".join(chunks))) as archive:
                    file = archive.extractfile(path.name)
                    (folder / path.name).write_bytes(file.read() if file else b"")
        return folder / config.name

    async def open(self) -> None:
        await super().open()
        if stopped := set(self.ids) - self._containers.keys():
            raise ChaosError(f"the container of node {min(stopped)} is not running: {NOT_RUNNING}")

    async def close(self) -> None:
        await super().close()
        self._api.close()

    async def perform(self, action: Action, node: int) -> None:
        async with self._changing:
            await _in_thread(f"{action} of node {node} has failed", self._perform, action, node)
            if action in ("kill", "stop"):
                self._dropped.pop(node, None)
            elif action == "start":
                await self._drop_packets()

    def _perform(self, action: Action, node: int) -> None:
        container = self._containers[node]
        getattr(self._api, METHODS[action])(container)
        if action == "kill":
            self._api.wait(container, timeout=API_TIMEOUT_S)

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
            peers = [states[peer] for sender, peer in links if sender == node]
            networks = [network for peer in peers for network in peer["NetworkSettings"]["Networks"].values()]
            addresses = {network["IPAddress"] for network in networks if network["IPAddress"]}
            if addresses != self._dropped.get(node, set()):
                # Before the command, so that the end of the fault also undoes a command that has failed halfway.
                self._dropped[node] = addresses
                commands[node] = ["drop", *addresses]
        await self._run_packet_loss(states, commands)

    async def silent_links(self, links: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        async with self._changing:
            states = await self._inspect_nodes()
            running = _nodes_with_status(states, "running")
            addresses = {link: f"node{link[1]}:{PEER_PORT}" for link in links if {*link} <= {*running}}
            commands: dict[int, list[str]] = {}
            for (node, _), address in addresses.items():
                commands.setdefault(node, ["probe"]).append(address)
            outputs = await self._run_packet_loss(states, commands)
        return [link for link, address in addresses.items() if address in outputs[link[0]].split()]

    async def _run_packet_loss(self, states: dict[int, Any], commands: dict[int, list[str]]) -> dict[int, str]:
        """Run `packet_loss` with the arguments for each node, and return its outputs."""

        async def run(node: int) -> str:
            failure = f"the links of node {node} were not changed (`docker compose restart node{node}` restores them)"
            return await _in_thread(failure, self._run_beside, states[node], commands[node])

        results = await asyncio.gather(*map(run, commands), return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException):
                raise result
        return dict(zip(commands, map(str, results), strict=True))

    def _run_beside(self, node: Any, arguments: list[str]) -> str:
        """Run `packet_loss` in a new container that shares the node's network, so that the node needs no rights."""
        api = self._api
        container = api.create_container(
            node["Image"],
            entrypoint=["python", "-I", "-S", "-c", inspect.getsource(packet_loss), *arguments],
            user="root",
            healthcheck={"test": ["NONE"]},
            host_config=api.create_host_config(network_mode=f"container:{node['Id']}", cap_add=["NET_ADMIN"]),
            # Compose stores its labels in the image, and would count this container as a node.
            labels={PROJECT_LABEL: ""},
        )
        try:
            api.start(container)
            code = api.wait(container, timeout=API_TIMEOUT_S)["StatusCode"]
            output: str = api.logs(container).decode(errors="replace")
        finally:
            api.remove_container(container, v=True, force=True)
        if code:
            raise OSError(output[-OUTPUT_MAX:].strip())
        return output

    async def watch(self, recorder: HistoryRecorder) -> None:
        """Record nodes that Docker's restart policy has started again. A start by the test resets the count."""
        counts: dict[int, int] = {}
        while True:
            for node, state in (await self._inspect_nodes()).items():
                if state["RestartCount"] > counts.setdefault(node, state["RestartCount"]):
                    text = f"node {node} ended by itself: see `docker compose logs node{node}`"
                    recorder.record(ViolationObserved(recorder.now(), "crash", text))
                counts[node] = state["RestartCount"]
            await asyncio.sleep(WATCH_EVERY_S)

    async def _inspect_nodes(self) -> dict[int, Any]:
        return await _in_thread(
            "the containers were not inspected",
            lambda: {node: self._api.inspect_container(container) for node, container in self._containers.items()},
        )


def _running_nodes(project: str, containers: Sequence[Any]) -> dict[int, Any]:
    """Return the container of each node. Raises ChaosError if one is down or paused, or if another test is running."""
    nodes = {}
    for container in containers:
        service, state = container["Labels"][SERVICE_LABEL], container["State"]
        if service == "chaos" and state == "running":
            raise ChaosError(
                f"another test is running: wait for it, or end it with `docker stop {container['Id'][:12]}`"
            )
        # `docker compose run node1` creates a container that is not a node.
        if re.fullmatch(r"node\d+", service) and container["Labels"].get(ONE_OFF_LABEL) != "True":
            if state != "running":
                command = "unpause" if state == "paused" else "start"
                raise ChaosError(f"the container of {service} is {state}: run `docker compose {command} {service}`")
            nodes[int(service.removeprefix("node"))] = container
    if not nodes:
        raise ChaosError(f"no node of the compose project {project} is running: {NOT_RUNNING}")
    return dict(sorted(nodes.items()))


def _nodes_with_status(states: dict[int, Any], *statuses: str) -> list[int]:
    return [node for node, state in states.items() if state["State"]["Status"] in statuses]


def _connect() -> Any:
    """Return a client for the engine that the command `docker` would use."""
    try:
        import docker
    except ImportError:
        raise ChaosError("a test of a compose cluster needs Docker's library: pip install 'ottla[chaos]'") from None
    if "DOCKER_HOST" in os.environ:
        return docker.from_env(timeout=API_TIMEOUT_S).api
    return docker.APIClient(docker.ContextAPI.get_current_context().Host, timeout=API_TIMEOUT_S)


def _first_container(command: str) -> str:
    listing = subprocess.run(
        f"{command} ps -q", shell=True, capture_output=True, text=True, timeout=API_TIMEOUT_S, check=False
    )
    if listing.returncode:
        raise ChaosError(f"`{command} ps -q` has failed: {listing.stderr[-OUTPUT_MAX:].strip()}")
    if not listing.stdout.split():
        raise ChaosError(f"`{command} ps` lists no container: {NOT_RUNNING}")
    return listing.stdout.split()[0]


def _published_address(container: Any, port: int) -> str:
    for binding in container["Ports"]:
        if binding["PrivatePort"] == port and "PublicPort" in binding:
            return f"{binding['IP']}:{binding['PublicPort']}"
    name = container["Labels"][SERVICE_LABEL]
    raise ChaosError(f"{name} does not publish its port {port}: run the test with deploy/compose/chaos.yml")


@contextmanager
def _docker_errors(failure: str) -> Iterator[None]:
    try:
        yield
    except ChaosError:
        raise
    except Exception as error:
        # The library raises its own errors, and those of requests and urllib3.
        raise ChaosError(f"{failure}: Docker says: {str(error)[:OUTPUT_MAX]}") from error


async def _in_thread(failure: str, call: Callable[..., T], *arguments: object) -> T:
    with _docker_errors(failure):
        return await asyncio.to_thread(call, *arguments)
