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
from ottla.chaos.targets.ports import ACTIONS, TargetType
from ottla.chaos.targets.running import RunningTarget
from ottla.lab.nodes import Action
from ottla.local.cluster import LocalCluster

HOOK_TIMEOUT_S = 120.0
OUTPUT_MAX = 500


class HookTarget(RunningTarget):
    """Implements ChaosTarget."""

    target_type: TargetType = "hooks"

    def __init__(self, kafka: str, hooks: Mapping[str, str], grpc: str = "") -> None:
        """Take a shell command for each action, in which {node} and {host} stand for the broker. Raises ChaosError."""
        if unknown := sorted(hooks.keys() - ACTIONS[self.target_type]):
            raise ChaosError(f"there is no hook {unknown[0]!r}: use {', '.join(sorted(ACTIONS[self.target_type]))}")
        super().__init__(kafka, grpc)
        self._hooks = hooks
        self.actions = frozenset(hooks)
        self.description = f"the cluster at {kafka}"

    async def perform(self, action: Action, node: int) -> None:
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
                text = output.read(OUTPUT_MAX).decode(errors="replace").strip()
                raise ChaosError(f"the hook `{command}` ended with code {code}: {text or 'no output'}")


def local_target(folder: Path) -> HookTarget:
    """Return the cluster that `ottla local up` has started in a directory. Raises LocalClusterError."""
    cluster = LocalCluster(folder)
    program, directory = shlex.quote(sys.executable), shlex.quote(str(cluster.folder))
    actions = "kill", "stop", "start", "pause", "resume"
    hooks = {action: f"{program} -m ottla local {action} {{node}} --dir {directory}" for action in actions}
    return HookTarget(",".join(node.kafka for node in cluster.nodes), hooks, cluster.bootstrap)
