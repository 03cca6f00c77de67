"""Faults of whole processes."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.chaos.targets.impairments import CLIENTS, Impairment
from ottla.cluster.settings.node_config import NodeConfig
from ottla.test_cluster.nodes import Action

RUNNING_SHARE = 0.1
STALLS_S = (0.09, 0.3)
SESSION_S = NodeConfig().broker_session_timeout_ms / 1000
RELEASE_S = 0.3


class ProcessFault(FaultKind):
    """Takes nodes out with one action of the target, and brings them back with another."""

    can_wait_for_failover = True

    def __init__(self, begin: Action, end: Action) -> None:
        self.actions = self._begin_and_end = begin, end

    async def apply_fault(self, injection: Injection) -> str:
        return await self.take_out(injection)

    async def take_out(self, injection: Injection, when_down: Callable[[], Awaitable[None]] | None = None) -> str:
        """Apply the fault, and call `when_down` before its duration begins to count."""
        begin, end = self._begin_and_end
        try:
            await injection.perform(begin)
            if when_down is not None:
                await when_down()
            probes = asyncio.gather(*map(injection.target.admin.responds, injection.nodes))
            responses, _ = await asyncio.gather(probes, injection.hold())
            if any(responses):
                # A hook may return before its signal has taken effect.
                responses = await asyncio.gather(*map(injection.target.admin.responds, injection.nodes))
        finally:
            try:
                await injection.perform(end)
            except ChaosError as error:
                raise ChaosError(f"a node may still be down, so {end} it by hand: {error}") from error
        subject = "the node" if len(injection.nodes) == 1 else "the nodes"
        return "" if any(responses) else f"{subject} stopped responding"


class RollingRestart(ProcessFault):
    """Restarts the nodes one after the other, each when the one before is in sync again."""

    is_exclusive = affects_all = True
    can_wait_for_failover = False

    async def apply_fault(self, injection: Injection) -> str:
        for node in injection.nodes:
            if await injection.observer.wait_until_healthy(injection.recovery_s) or injection.interrupted.is_set():
                return ""
            if not await super().apply_fault(replace(injection, nodes=(node,))):
                return ""
        return "each node in turn stopped responding"


class CpuPressure(FaultKind):
    """Lets nodes run for a tenth of the time, as the CPU limit of a container does. Hooks are too slow for this."""

    needs_own_cluster = True

    async def apply_fault(self, injection: Injection) -> str:
        loop, stall_s, delayed = asyncio.get_running_loop(), injection.amount or injection.rng.choice(STALLS_S), 0
        ends_s = loop.time() + injection.seconds
        while loop.time() < ends_s and not injection.interrupted.is_set():
            delayed += await _stall(injection, stall_s)
            await injection.hold(stall_s * RUNNING_SHARE / (1 - RUNNING_SHARE))
        return f"requests without a response for {stall_s:g} s: {delayed}" if delayed else ""


class Stalls(FaultKind):
    """Pauses some of the nodes again and again for about a broker session, as an overloaded host does.

    Leases then lapse. The clients on such a host are late, too, so the responses of all nodes are held back most of the
    time: producers send their next batches before they know the outcome of the earlier ones.
    """

    needs_own_cluster = True

    async def apply_fault(self, injection: Injection) -> str:
        loop, rng, session_s, stalls = asyncio.get_running_loop(), injection.rng, injection.amount or SESSION_S, 0
        ends_s = loop.time() + injection.seconds
        async with asyncio.TaskGroup() as tasks:
            holding = tasks.create_task(_hold_responses(injection, 2 * session_s))
            while loop.time() < ends_s and not injection.interrupted.is_set():
                nodes = tuple(rng.sample(injection.nodes, rng.randint(1, len(injection.nodes))))
                stalls += await _stall(replace(injection, nodes=nodes), session_s * rng.uniform(0.7, 1.3))
                await injection.hold(session_s * rng.random())
            holding.cancel()
        return f"stalls of about {session_s:g} s: {stalls}" if stalls else ""


async def _hold_responses(injection: Injection, longest_s: float) -> None:
    """Release the responses of all nodes only at random moments, until cancelled."""
    impairments = [Impairment("cut", node, CLIENTS) for node in injection.target.ids]
    while True:
        injection.owned.impair(injection.number, impairments)
        try:
            await asyncio.sleep(longest_s * injection.rng.random())
        finally:
            injection.owned.impair(injection.number, [])
        await asyncio.sleep(RELEASE_S * injection.rng.random())


async def _stall(injection: Injection, seconds: float) -> bool:
    """Pause the nodes for a while. Returns whether a request got no response in that time."""
    await injection.perform("pause")
    try:
        async with asyncio.timeout(seconds):
            if not await injection.target.admin.responds(injection.nodes[0]):
                # The node is still starting.
                await asyncio.get_running_loop().create_future()
    except TimeoutError:
        return True
    finally:
        await injection.perform("resume")
    return False
