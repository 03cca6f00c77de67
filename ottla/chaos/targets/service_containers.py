"""The containers of a compose service under test. They were running before the test, and keep running after it."""

import asyncio
from datetime import datetime
from functools import partial
from typing import Any

from ottla.chaos.errors import ChaosError
from ottla.chaos.scenario import AppWorkload
from ottla.chaos.targets.compose import ComposeTarget
from ottla.chaos.targets.compose_project import ComposeProject, docker_errors, is_one_off, service_of
from ottla.chaos.targets.ports import LOG_LINES_MAX, ChaosTarget, LogLine
from ottla.chaos.targets.shell import ShellResult, client_environment, run_shell
from ottla.common.clock import wall_ms
from ottla.common.concurrency import run_uncancelled
from ottla.test_cluster.nodes import Action

NUMBER_LABEL = "com.docker.compose.container-number"
RUN_SCRIPT = 'trap exit TERM; echo $$; eval "$1"'
"""Docker cannot end a command, so the first line tells the test which process group to signal.

Because of the trap, the shell outlives its children. Process 1 would otherwise inherit them, and PostgreSQL ends all
its connections if one of its children has died of a signal.
"""
END_SCRIPT = 'kill -TERM -"$1"; for _ in 1 2 3; do kill -0 -"$1" || exit 0; sleep 1; done; kill -KILL -"$1"'


class ServiceContainers:
    """Implements ServiceInstances and ContainerInstances."""

    def __init__(self, app: AppWorkload, project: ComposeProject) -> None:
        """Find the containers of the service, and those in which its commands run. Raises ChaosError."""
        self._project = project
        replicas = self._running(app.service)
        self._containers: dict[str, str] = {
            f"{app.service}-{replica['Labels'][NUMBER_LABEL]}" if replicas[1:] else app.service: replica["Id"]
            for replica in replicas
        }
        self.names = tuple(self._containers)
        services = {table.service for table in (app.input, app.results) if table and table.service}
        self._command_containers = {service: self._running(service)[0]["Id"] for service in services}
        with docker_errors(f"the test has not joined the networks of {app.service}"):
            project.join_networks_of(replicas[0])
        self._target: ChaosTarget
        self._opened_at = wall_ms() / 1000
        self._started_at: dict[str, str] = {}
        """The last start of each instance that the test knows of."""

    def _running(self, service: str) -> list[Any]:
        containers = [container for container in self._project.containers if not is_one_off(container)]
        replicas = [container for container in containers if service_of(container) == service]
        if not replicas:
            raise ChaosError(
                f"the compose project {self._project.name} has no container of {service}: name one of "
                f"{', '.join(sorted(set(map(service_of, containers))))}, or start it with `docker compose up -d`"
            )
        for replica in replicas:
            if replica["State"] != "running":
                command = "unpause" if replica["State"] == "paused" else "up -d"
                raise ChaosError(
                    f"a container of {service} is {replica['State']}: run `docker compose {command} {service}`"
                )
        return sorted(replicas, key=lambda replica: int(replica["Labels"][NUMBER_LABEL]))

    async def open(self, target: ChaosTarget) -> None:
        self._target, self._opened_at = target, wall_ms() / 1000
        states = await self._project.inspect(self._containers)
        self._started_at = {name: state["State"]["StartedAt"] for name, state in states.items()}

    async def close(self) -> None:
        # Each fault undoes itself, so only an instance that has ended by itself can be down.
        for instance in await self.ended() if self._started_at else ():
            await self.perform("start", instance)

    async def perform(self, action: Action, instance: str) -> None:
        await self._project.perform(action, self._containers[instance], instance)
        if action == "start":
            self._started_at[instance] = (await self._inspect(instance))["State"]["StartedAt"]

    async def _inspect(self, instance: str) -> Any:
        return (await self._project.inspect({instance: self._containers[instance]}))[instance]

    async def cut_off(self, instance: str, *, is_cut: bool) -> bool:
        assert isinstance(self._target, ComposeTarget)
        state = await self._inspect(instance)
        # The cut ends with the container's network namespace.
        return state["State"]["Status"] == "running" and await self._target.cut_off(state, is_cut=is_cut)

    async def ended(self) -> list[str]:
        states = {name: state["State"] for name, state in (await self._project.inspect(self._containers)).items()}
        return [
            name
            for name, state in states.items()
            if state["Status"] == "exited" or state["StartedAt"] != self._started_at[name]
        ]

    async def log_lines(self, instance: str) -> list[LogLine]:
        api, container = self._project.api, self._containers[instance]
        log: bytes = await self._project.in_thread(
            f"the log of {instance} was not read",
            lambda: api.logs(container, timestamps=True, since=self._opened_at, tail=LOG_LINES_MAX),
        )
        now = wall_ms() / 1000
        lines = (line.decode(errors="replace").partition(" ") for line in log.split(b"\n") if line)
        return [LogLine(now - datetime.fromisoformat(stamp).timestamp(), text) for stamp, _, text in lines]

    async def run_command(self, command: str, service: str, timeout_s: float) -> ShellResult:
        if not service:
            return await run_shell(command, timeout_s, client_environment(self._target.kafka, self._target.grpc))
        words, output = ["sh", "-c", RUN_SCRIPT, "sh", command], bytearray()
        execute = partial(self._project.execute, self._command_containers[service], words, output)
        try:
            async with asyncio.timeout(timeout_s):
                result = await self._project.in_thread(f"it has not run in {service}", execute)
        except TimeoutError, asyncio.CancelledError:
            await run_uncancelled(self._kill_command(service, bytes(output.partition(b"\n")[0])))
            raise
        first_line, _, rest = result.output.partition(b"\n")
        return result._replace(output=rest) if first_line.isdigit() else result

    async def _kill_command(self, service: str, pid: bytes) -> None:
        api, container = self._project.api, self._command_containers[service]

        def kill() -> None:
            # A paused container takes no command. The command has ended with a container that is down.
            if pid.isdigit() and api.inspect_container(container)["State"]["Status"] == "running":
                self._project.execute(container, ["sh", "-c", END_SCRIPT, "sh", pid.decode()])

        await self._project.in_thread(f"a command may still run in {service}", kill)
