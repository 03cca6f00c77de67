"""A running cluster of Ottla, Apache Kafka or another compatible broker. Shell commands inject the faults."""

import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from ottla.chaos.errors import ChaosError
from ottla.chaos.targets.ports import ACTIONS, TargetType
from ottla.chaos.targets.running import RunningTarget
from ottla.chaos.targets.shell import run_shell
from ottla.local.cluster import LocalCluster
from ottla.test_cluster.nodes import Action

HOOK_TIMEOUT_S = 120.0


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
        host = self._admin.client.addresses[node].rpartition(":")[0]
        command = self._hooks[action].replace("{node}", str(node)).replace("{host}", shlex.quote(host))
        try:
            result = await run_shell(command, HOOK_TIMEOUT_S)
        except TimeoutError:
            raise ChaosError(
                f"the hook `{command}` has not ended after {HOOK_TIMEOUT_S:g} s: start brokers in the background"
            ) from None
        if result.code:
            raise ChaosError(f"the hook `{command}` {result.failure}")


def local_target(folder: Path) -> HookTarget:
    """Return the cluster that `ottla local up` has started in a directory. Raises LocalClusterError."""
    cluster = LocalCluster(folder)
    program, directory = shlex.quote(sys.executable), shlex.quote(str(cluster.folder))
    actions = "kill", "stop", "start", "pause", "resume"
    hooks = {action: f"{program} -m ottla local {action} {{node}} --dir {directory}" for action in actions}
    return HookTarget(",".join(node.kafka for node in cluster.nodes), hooks, cluster.bootstrap)
