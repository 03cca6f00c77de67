"""Faults of the network, disks and clocks. The requests of clients reach every node during all of them."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Literal

from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.chaos.faults.replicas import scrub_problem
from ottla.chaos.scenario import ADAPTATION_S
from ottla.chaos.targets.impairments import Impairment, ImpairmentKind
from ottla.chaos.targets.ports import NetworkTarget
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.simulator.invariants.replicas import ALL_REPLICAS
from ottla.test_cluster.faults import both_ways

EFFECT_POLL_S, EFFECT_POLLS = 0.1, 150
"""A fault that has not affected anything yet is prolonged by up to 15 s."""
HELD = "messages held back"

LinkShape = Literal["all", "outgoing", "incoming", "one", "one-way", "bridge", "minority"]


class HardwareFault(FaultKind):
    """Impairs the disk or the clock of nodes."""

    needs_own_cluster = can_wait_for_failover = True

    def __init__(self, kind: ImpairmentKind, effect: str, *amounts: float) -> None:
        self._kind = kind
        self._effect = effect
        """Describes the affected operations; {} stands for the amount."""
        self._amounts = amounts or (1.0,)
        """The seed chooses one of them."""

    def _places(self, injection: Injection) -> Iterator[tuple[int, int]]:
        return ((node, 0) for node in injection.nodes)

    async def _provoke(self, injection: Injection) -> None:
        """Give an idle node something to do that the fault affects. Most faults need nothing."""

    async def apply_fault(self, injection: Injection) -> str:
        target, amount = injection.owned, injection.amount or injection.rng.choice(self._amounts)
        places = sorted(set(self._places(injection)))
        impairments = [Impairment(self._kind, *place, amount) for place in places]
        target.impair(injection.number, impairments)
        try:
            await injection.hold()
            for _ in range(EFFECT_POLLS):
                if target.hits(injection.number):
                    break
                if self._kind == "half-open":
                    # It affects only streams that are open when it begins, and a starting node has none.
                    target.impair(injection.number, impairments)
                await self._provoke(injection)
                await injection.hold(EFFECT_POLL_S)
        finally:
            target.impair(injection.number, [])
        hits = target.hits(injection.number)
        links = _arrows(places)
        return f"{self._effect.format(amount)}: {hits}{links and f' ({links})'}" if hits else ""


class ResponseFault(HardwareFault):
    """Impairs the responses of nodes to clients."""

    async def _provoke(self, injection: Injection) -> None:
        # The clients may have moved to other nodes.
        with suppress(TimeoutError):
            async with asyncio.timeout(EFFECT_POLL_S):
                await injection.target.admin.responds(injection.nodes[0])


class LinkFault(HardwareFault):
    """Impairs links between nodes."""

    def __init__(self, shape: LinkShape, kind: ImpairmentKind, effect: str, *amounts: float) -> None:
        super().__init__(kind, effect, *amounts)
        self._shape = shape

    def _places(self, injection: Injection) -> Iterator[tuple[int, int]]:
        for node in injection.nodes:
            others = [peer for peer in injection.target.ids if peer != node]
            injection.rng.shuffle(others)
            yield from links_of(self._shape, node, others)


class NetworkPartition(LinkFault):
    """Cuts links in both directions. Unlike other faults of links, this is also possible between containers."""

    actions = ("cut-links",)
    needs_own_cluster = False

    def __init__(self, shape: LinkShape) -> None:
        super().__init__(shape, "cut", HELD)

    async def apply_fault(self, injection: Injection) -> str:
        target = injection.target
        if not isinstance(target, NetworkTarget):
            return await super().apply_fault(injection)
        links = sorted(set(self._places(injection)))
        try:
            await target.cut_links(injection.number, links)
            silent_links, _ = await asyncio.gather(target.silent_links(links), injection.hold())
        finally:
            await target.cut_links(injection.number, [])
        return f"connections timed out ({_arrows(silent_links)})" if silent_links else ""


def _arrows(links: Sequence[tuple[int, int]]) -> str:
    return ", ".join(f"{node}→{peer}" for node, peer in links if peer)


def links_of(shape: LinkShape, node: int, others: list[int]) -> list[tuple[int, int]]:
    """Return the directed links that a fault of a node affects."""
    half = len(others) // 2
    match shape:
        case "all":
            return both_ways(node, others)
        case "outgoing":
            return [(node, peer) for peer in others]
        case "incoming":
            return [(peer, node) for peer in others]
        case "one":
            return both_ways(node, others[:1])
        case "one-way":
            return [(node, others[0])]
        case "bridge":
            return [link for peer in others[:half] for link in both_ways(peer, others[half:])]
        case "minority":
            return [link for peer in (node, *others[: half - 1]) for link in both_ways(peer, others[half - 1 :])]


class CutFromBrokers(NetworkPartition):
    """Cuts a node from all others but the controller, so that it keeps its lease."""

    def __init__(self) -> None:
        super().__init__("all")

    def _places(self, injection: Injection) -> Iterator[tuple[int, int]]:
        for node in injection.nodes:
            others = [other for other in injection.target.ids if other not in (node, injection.observer.controller)]
            if node == injection.observer.controller:
                # A controller that reached nobody would just be replaced. Otherwise it fences the nodes that it cannot
                # reach, and a partition can spare only one.
                others = others[: 1 if injection.is_lasting else len(others) // 2]
            yield from both_ways(node, others)


class ClockJump(HardwareFault):
    """Sets the clock of running nodes."""

    # Two wrong clocks can leave no majority, and nodes then refuse the timestamps of their clients.
    changes = "clocks"


class ClockAtBoot(ClockJump):
    """Restarts nodes with a wrong clock."""

    async def apply_fault(self, injection: Injection) -> str:
        await injection.perform("kill")
        # The task starts the nodes when the fault has set the clock and waits.
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(injection.perform("start"))
            return await super().apply_fault(injection)


class ClockAtOutage(ClockAtBoot):
    """Restarts all nodes, one with a wrong clock. Another one starts only after the fault, so no majority is right."""

    is_exclusive = extends_test = True

    async def apply_fault(self, injection: Injection) -> str:
        others = [node for node in injection.target.ids if node not in injection.nodes]
        injection.rng.shuffle(others)
        await replace(injection, nodes=injection.target.ids).perform("kill")
        await replace(injection, nodes=tuple(others[1:])).perform("start")
        try:
            return await super().apply_fault(injection)
        finally:
            await replace(injection, nodes=tuple(others[:1])).perform("start")


class ReadErrors(HardwareFault):
    """Makes all reads of a node's files fail, while writes succeed. A new consumer reads the test's topic meanwhile."""

    is_exclusive = True

    def __init__(self) -> None:
        super().__init__("failing-read", "reads that failed")

    async def _provoke(self, injection: Injection) -> None:
        # A follower reads nothing by itself.
        with suppress(ClientError):
            async with Admin(injection.target.grpc) as admin:
                await admin.start_scrub(injection.nodes[0])

    async def apply_fault(self, injection: Injection) -> str:
        replicas = {(node, ALL_REPLICAS) for node in injection.nodes}
        injection.owned.damaged_replicas.update(replicas)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(injection.read_topic(ADAPTATION_S))
            evidence = await super().apply_fault(injection)
        # The node treats what it could not read as damaged.
        if problem := await scrub_problem(injection.target.grpc):
            text = f"after the read errors of node {injection.nodes[0]}, {problem}"
            injection.recorder.record_violation("unrepaired", text)
        else:
            injection.owned.damaged_replicas.difference_update(replicas)
        return evidence


class FdLimit(HardwareFault):
    """Lets a node open no files. One that is starting then ends with an error, and is started again afterwards."""

    def __init__(self) -> None:
        super().__init__("no-files", "files that could not be opened")

    async def apply_fault(self, injection: Injection) -> str:
        starting = [node for node in injection.nodes if not injection.target.has_joined(node)]
        injection.owned.damaged.update(starting)
        try:
            return await super().apply_fault(injection)
        finally:
            await injection.perform("start")
            injection.owned.damaged.difference_update(starting)


class MemoryPressure(HardwareFault):
    """Takes a node's page cache and memory pages ten times a second."""

    actions = ("reclaim",)

    def __init__(self) -> None:
        super().__init__("reclaim", "intervals in which it read pages from the disk again")


class HardwareFaultWithRestart(HardwareFault):
    """Impairs nodes and then restarts them, as docs/operations/runbook.md advises after a failed fsync."""

    async def apply_fault(self, injection: Injection) -> str:
        injection.owned.damaged.update(injection.nodes)
        try:
            return await super().apply_fault(injection)
        finally:
            await injection.perform("kill")
            injection.owned.damaged.difference_update(injection.nodes)
            await injection.perform("start")
