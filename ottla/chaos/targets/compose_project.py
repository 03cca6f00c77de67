"""Finds and controls the containers of a compose project through Docker's API, from the host or from a container."""

import asyncio
import inspect
import io
import os
import socket
import subprocess
import tarfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import PurePosixPath
from typing import Any

from ottla.chaos.errors import ChaosError
from ottla.chaos.targets import packet_loss
from ottla.chaos.targets.shell import MESSAGE_MAX, OUTPUT_MAX, ShellResult
from ottla.test_cluster.nodes import Action

PROJECT_LABEL, SERVICE_LABEL = "com.docker.compose.project", "com.docker.compose.service"
ONE_OFF_LABEL = "com.docker.compose.oneoff"
METHODS = {"kill": "kill", "stop": "stop", "start": "start", "pause": "pause", "resume": "unpause"}
API_TIMEOUT_S = 120
"""Longer than the `stop_grace_period` of a node."""
THREADS_MAX = 64
"""Each running command of a service needs a thread, and the end of a fault must not wait for one."""


class ComposeProject:
    """Owns the connection to Docker. Every method raises ChaosError, except the blocking ones."""

    def __init__(self, command: str = "") -> None:
        """List the project's containers. Raises ChaosError, also if another test is running.

        Args:
            command: Selects the project, such as "docker compose". It is empty in a container of the project.
        """
        self.is_inside = not command
        with docker_errors("the containers were not found"):
            self.api = _connect()
            self._member = self.api.inspect_container(_first_container(command) if command else socket.gethostname())
            self.name: str = self._member["Config"]["Labels"][PROJECT_LABEL]
            self.containers = self._others(label=f"{PROJECT_LABEL}={self.name}")
        refuse_other_test(self.containers)
        self._networks = set(self._member["NetworkSettings"]["Networks"])
        self._threads = ThreadPoolExecutor(THREADS_MAX, "ottla chaos docker")

    def close(self) -> None:
        """End the connection."""
        self._threads.shutdown(wait=False)
        self.api.close()

    def _others(self, **filters: object) -> list[Any]:
        containers = self.api.containers(all=True, filters=filters)
        return [container for container in containers if not self.is_inside or container["Id"] != self._member["Id"]]

    def neighbours(self) -> list[Any]:
        """Return the containers of all compose projects that share a network with this one. It blocks."""
        networks = sorted({name for container in self.containers for name in container["NetworkSettings"]["Networks"]})
        return self._others(label=PROJECT_LABEL, network=networks) if networks else []

    def join_networks_of(self, container: Any) -> None:
        """Connect the test's own container to the networks of another one. It blocks."""
        for network in container["NetworkSettings"]["Networks"].keys() - self._networks - {"host", "none"}:
            if self.is_inside:
                self.api.connect_container_to_network(self._member["Id"], network)
                self._networks.add(network)

    def read_file(self, container: str, path: PurePosixPath) -> bytes:
        """Return the content of a container's file. It blocks."""
        chunks, _ = self.api.get_archive(container, str(path))
        with tarfile.open(fileobj=io.BytesIO(b"".join(chunks))) as archive:
            file = archive.extractfile(path.name)
            return file.read() if file else b""

    def execute(self, container: str, words: Sequence[str], output: bytearray | None = None) -> ShellResult:
        """Run a program in a container, as `docker exec` does. It blocks, and fills `output` meanwhile."""
        output, errors = bytearray() if output is None else output, bytearray()
        execution = self.api.exec_create(container, words)
        for chunks in self.api.exec_start(execution, stream=True, demux=True):
            for collected, chunk in zip((output, errors), chunks, strict=True):
                if chunk and len(collected) < 2 * OUTPUT_MAX:
                    collected.extend(chunk)
        return ShellResult(self.api.exec_inspect(execution)["ExitCode"], bytes(output), bytes(errors))

    async def in_thread[T](self, failure: str, call: Callable[[], T]) -> T:
        """Make a blocking call. `failure` begins the message of its error."""
        with docker_errors(failure):
            return await asyncio.get_running_loop().run_in_executor(self._threads, call)

    async def inspect[K](self, containers: Mapping[K, str]) -> dict[K, Any]:
        """Return the state of each container, as `docker inspect` does."""
        return await self.in_thread(
            "the containers were not inspected",
            lambda: {name: self.api.inspect_container(container) for name, container in containers.items()},
        )

    async def perform(self, action: Action, container: str, name: str) -> None:
        """Kill, stop, start, pause or resume a container. `name` is for error messages."""

        def call() -> None:
            getattr(self.api, METHODS[action])(container)
            if action == "kill":
                self.api.wait(container, timeout=API_TIMEOUT_S)

        await self.in_thread(f"{action} of {name} has failed", call)

    async def run_packet_loss(self, beside: Any, image: str, arguments: Sequence[str], failure: str) -> str:
        """Run `packet_loss` in a new container that shares another one's network, so that that one needs no rights.

        Returns its output. The image must have Python.
        """
        api = self.api
        if (mode := beside["HostConfig"]["NetworkMode"]) == "host" or mode.startswith("container:"):
            raise ChaosError(f"{beside['Name'].lstrip('/')} shares its network ({mode}): remove the faults of links")

        def call() -> str:
            container = api.create_container(
                image,
                entrypoint=["python", "-I", "-S", "-c", inspect.getsource(packet_loss), *arguments],
                user="root",
                healthcheck={"test": ["NONE"]},
                host_config=api.create_host_config(network_mode=f"container:{beside['Id']}", cap_add=["NET_ADMIN"]),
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
                raise OSError(output[-MESSAGE_MAX:].strip())
            return output

        return await self.in_thread(failure, call)


def refuse_other_test(containers: Sequence[Any]) -> None:
    """Raise ChaosError if one of the containers runs a test."""
    for container in containers:
        if service_of(container) == "chaos" and container["State"] == "running":
            raise ChaosError(
                f"another test is running: wait for it, or end it with `docker stop {container['Id'][:12]}`"
            )


def service_of(container: Any) -> str:
    """Return the compose service of a listed container."""
    return str(container["Labels"].get(SERVICE_LABEL, ""))


def is_one_off(container: Any) -> bool:
    """Return whether `docker compose run` has created a listed container."""
    return bool(container["Labels"].get(ONE_OFF_LABEL) == "True")


def addresses_of(state: Any, networks: Collection[str] | None = None) -> list[str]:
    """Return the IPv4 addresses of an inspected container, in all its networks or in some."""
    attached = state["NetworkSettings"]["Networks"].items()
    return [
        ours["IPAddress"] for name, ours in attached if ours["IPAddress"] and (networks is None or name in networks)
    ]


@contextmanager
def docker_errors(failure: str) -> Iterator[None]:
    """Turn the errors of Docker's library into ChaosError."""
    try:
        yield
    except ChaosError:
        raise
    except Exception as error:
        # The library raises its own errors, and those of requests and urllib3.
        raise ChaosError(f"{failure}: Docker says: {str(error)[:MESSAGE_MAX]}") from error


def _connect() -> Any:
    """Return a client for the engine that the command `docker` would use."""
    try:
        import docker
    except ImportError:
        raise ChaosError("a test of a compose cluster needs Docker's library: pip install 'ottla[chaos]'") from None
    if os.environ.get("DOCKER_HOST"):
        return docker.from_env(timeout=API_TIMEOUT_S).api
    name = os.environ.get("DOCKER_CONTEXT")
    context = docker.ContextAPI.get_context(name)
    if context is None:
        missing = f"the Docker context {name}" if name else "the current Docker context"
        raise ChaosError(f"{missing} does not exist: choose one from `docker context ls`")
    return docker.APIClient(context.Host, tls=context.TLSConfig or False, timeout=API_TIMEOUT_S)


def _first_container(command: str) -> str:
    listing = subprocess.run(
        f"{command} ps -q", shell=True, capture_output=True, text=True, timeout=API_TIMEOUT_S, check=False
    )
    if listing.returncode:
        raise ChaosError(f"`{command} ps -q` has failed: {listing.stderr[-MESSAGE_MAX:].strip()}")
    if not listing.stdout.split():
        raise ChaosError(f"`{command} ps` lists no container: start them with `docker compose up -d --wait`")
    return listing.stdout.split()[0]
