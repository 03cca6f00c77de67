"""An outage of all nodes after which one machine stays off."""

from dataclasses import replace

from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.chaos.targets.impairments import Impairment
from ottla.chaos.targets.ports import PartitionLayout
from ottla.test_cluster.faults import both_ways
from ottla.test_cluster.nodes import Action

ELECTION_S = 5.0
"""How long partitions may have no leader after the other nodes serve again."""
POLL_S = 0.1


class OffAfterOutage(FaultKind):
    """Crashes all nodes, and starts all but one. That one is silent, as a machine without power: nothing refuses the
    connections to it. Each partition that had two in-sync replicas on the other nodes must get a leader meanwhile.
    A single one cannot prove that its log is whole.
    """

    needs_own_cluster = is_exclusive = extends_test = True

    async def apply_fault(self, injection: Injection) -> str:
        target, (node,) = injection.owned, injection.nodes
        others = replace(injection, nodes=tuple(other for other in injection.target.ids if other != node))
        crashes: list[Action] = ["kill", "power-cut" if "power-cut" in injection.target.actions else "kill"]
        await replace(injection, nodes=injection.target.ids).perform(injection.rng.choice(crashes))
        layouts = dict(injection.observer.layouts)
        target.impair(injection.number, [Impairment("cut", *link) for link in both_ways(node, list(others.nodes))])
        try:
            await others.perform("start")
            if problem := await _wait_for_leaders(others, layouts):
                text = f"after an outage of all nodes, while node {node} stayed off, {problem}"
                injection.recorder.record_violation("no-recovery", text)
            await injection.hold()
        finally:
            target.impair(injection.number, [])
            await injection.perform("start")
        return f"messages to the node that stayed off: {hits}" if (hits := target.hits(injection.number)) else ""


async def _wait_for_leaders(started: Injection, before: dict[int, PartitionLayout]) -> str:
    """Wait until the started nodes have elected new leaders. Returns "", or what they have failed to do."""
    now, nodes = started.recorder.now, set(started.nodes)
    deadline = now() + started.recovery_s
    while not started.interrupted.is_set() and not all(map(started.target.has_joined, nodes)):
        if now() > deadline:
            return f"the other nodes were not ready within {started.recovery_s:g} s"
        await started.hold(POLL_S)
    deadline = now() + ELECTION_S
    while not started.interrupted.is_set():
        waiting = [
            number
            for number, layout in started.observer.layouts.items()
            if len(nodes.intersection(before[number].isr)) > 1
            and (layout.leader not in nodes or layout.epoch <= before[number].epoch)
        ]
        if not waiting:
            break
        if now() > deadline:
            return f"partition {waiting[0]} had no leader {ELECTION_S:g} s after the other nodes were back"
        await started.hold(POLL_S)
    return ""
