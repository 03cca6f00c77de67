"""A running cluster of Ottla, Apache Kafka or another compatible broker. Shell commands inject the faults."""

import asyncio
import os
import shlex
import signal
import sys
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from ottla.chaos.errors import ChaosError
from ottla.chaos.kafka_connections import KafkaSockets
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets.kafka_admin import KafkaTargetAdmin
from ottla.chaos.targets.ports import TargetAdmin
from ottla.client.kafka.listeners import address_of
from ottla.lab.outside.brokers import Brokers
from ottla.local.cluster import LocalCluster

HOOKS = ("kill", "stop", "power-cut", "start", "upgrade", "pause", "resume")
HOOK_TIMEOUT_S = 120.0
OUTPUT_MAX = 500


class HookTarget:
    """Implements ChaosTarget and SharedTarget."""

    sockets: KafkaSockets | None = None
    watches: tuple[str, ...] = ()

    def __init__(self, kafka: str, hooks: Mapping[str, str], grpc: str = "") -> None:
        """hooks: a shell command for each action; {node} and {host} stand for the broker. Raises ChaosError."""
        if unknown := sorted(hooks.keys() - HOOKS):
            raise ChaosError(f"there is no hook {unknown[0]!r}: use {', '.join(HOOKS)}")
        self._hooks = hooks
        self.kafka, self.grpc = kafka, grpc
        self.actions = frozenset(hooks)
        self.description = f"the cluster at {kafka}"
        self.ids: tuple[int, ...] = ()
        self._admin = KafkaTargetAdmin()
        self.admin: TargetAdmin = self._admin

    async def open(self) -> None:
        found = await Brokers(self.kafka).metadata(())
        self._admin.addresses = {each.node_id: address_of(each) for each in found.brokers}
        self.ids = tuple(sorted(self._admin.addresses))

    async def close(self) -> None:
        self._admin.disconnect()

    async def perform(self, action: str, node: int) -> None:
        host = self._admin.addresses[node].rpartition(":")[0]
        command = self._hooks[action].replace("{node}", str(node)).replace("{host}", shlex.quote(host))
        # A pipe would stay open as long as a broker that the hook starts.
        with tempfile.TemporaryFile() as output:
            process = await asyncio.create_subprocess_shell(
                command, stdin=asyncio.subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )
            try:
                async with asyncio.timeout(HOOK_TIMEOUT_S):
                    code = await process.wait()
            except TimeoutError:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                await process.wait()
                raise ChaosError(
                    f"the hook `{command}` has not ended after {HOOK_TIMEOUT_S:g} s: start brokers in the background"
                ) from None
            if code:
                output.seek(0)
                said = output.read(OUTPUT_MAX).decode(errors="replace").strip()
                raise ChaosError(f"the hook `{command}` ended with code {code}: {said or 'no output'}")

    async def under_replicated_partitions(self) -> set[str]:
        return await self._admin.under_replicated_partitions()

    def has_joined(self, node: int) -> bool:
        return node in self.ids

    async def watch(self, recorder: HistoryRecorder) -> None:
        """Do nothing: the test has no access to the processes."""


def local_target(folder: Path) -> HookTarget:
    """Return the cluster that `ottla local up` has started in a directory. Raises LocalClusterError."""
    cluster = LocalCluster(folder)
    program, where = shlex.quote(sys.executable), shlex.quote(str(cluster.folder))
    actions = "kill", "stop", "start", "pause", "resume"
    hooks = {each: f"{program} -m ottla local {each} {{node}} --dir {where}" for each in actions}
    return HookTarget(",".join(each.kafka for each in cluster.nodes), hooks, cluster.bootstrap)


def compose_target(program: str) -> HookTarget:
    """Return the cluster of Ottla's compose file. program: the command for its project, such as "docker compose"."""
    verbs = {"kill": "kill", "stop": "stop", "start": "start", "pause": "pause", "resume": "unpause"}
    host = os.environ.get("OTTLA_HOST", "127.0.0.1")
    kafka, grpc = (",".join(f"{host}:{base + node}" for node in (1, 2, 3)) for base in (19290, 19090))
    return HookTarget(kafka, {action: f"{program} {verb} node{{node}}" for action, verb in verbs.items()}, grpc)
