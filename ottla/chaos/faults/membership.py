"""Faults after which the members of the metadata quorum must find each other again. Only the simulator has them."""

from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.common.wording import counted


class NewAddress(FaultKind):
    """Restarts nodes at new addresses, in a random order. Running nodes keep the old ones in their settings."""

    actions = ("move",)
    needs_own_cluster = is_exclusive = True

    async def apply_fault(self, injection: Injection) -> str:
        before = await _member_addresses(injection)
        await injection.perform("kill")
        await injection.perform("move")
        for node in injection.rng.sample(injection.nodes, len(injection.nodes)):
            await injection.hold(injection.seconds * injection.rng.random() ** 2)
            await injection.target.perform("start", node)
        await injection.observer.wait_until_healthy(injection.recovery_s)
        after = await _member_addresses(injection)
        moved = [after[node] for node in injection.nodes if node in after and after[node] != before.get(node)]
        return f"the quorum has the new addresses {', '.join(moved)}" if len(moved) == len(injection.nodes) else ""


class LoseMajority(FaultKind):
    """Gives all nodes but one an empty data directory, and recovers as docs/operations/runbook.md says.

    The empty nodes start first, so they could form a second cluster.
    """

    actions = ("recover",)
    needs_own_cluster = is_exclusive = affects_all = True

    async def apply_fault(self, injection: Injection) -> str:
        target, owned = injection.target, injection.owned
        survivor = injection.rng.choice(injection.nodes)
        lost = [node for node in injection.nodes if node != survivor]
        owned.damaged.update(lost)
        try:
            await injection.perform("kill")
            files = sum(len(owned.file_sizes(node)) for node in lost)
            for node in lost:
                await owned.erase_data(node)
                await target.perform("start", node)
            await injection.hold()
            await target.perform("recover", survivor)
            await target.perform("start", survivor)
            await injection.observer.wait_until_healthy(injection.recovery_s)
        finally:
            owned.damaged.difference_update(lost)
        return (
            f"{counted(files, 'file was', 'files were')} deleted, and the cluster was recovered from node {survivor}"
            if files
            else ""
        )


async def _member_addresses(injection: Injection) -> dict[int, str]:
    """Return the addresses in the quorum's log; none if it has no leader."""
    admin = Admin(injection.target.grpc)
    try:
        return {
            replica.node_id: f"{replica.host}:{replica.port}" for replica in (await admin.describe_quorum()).replicas
        }
    except ClientError:
        return {}
    finally:
        await admin.close()
