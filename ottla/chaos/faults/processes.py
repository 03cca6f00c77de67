"""Faults of whole processes."""

import asyncio
from dataclasses import replace

from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.injection import FaultKind, Injection

RUNNING_SHARE = 0.1
STALLS_S = (0.09, 0.3)


class ProcessFault(FaultKind):
    """Takes nodes out with one action of the target, and brings them back with another."""

    def __init__(self, begin: str, end: str) -> None:
        self.actions = begin, end

    async def apply_fault(self, injection: Injection) -> str:
        begin, end = self.actions
        try:
            await injection.perform(begin)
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
        return "" if any(responses) else "a request got no response"


class RollingRestart(ProcessFault):
    """Restarts the nodes one after the other, each when the one before is in sync again."""

    is_exclusive = affects_all = True

    async def apply_fault(self, injection: Injection) -> str:
        for node in injection.nodes:
            if await injection.observer.wait_until_healthy(injection.recovery_s) or injection.interrupted.is_set():
                return ""
            if not await super().apply_fault(replace(injection, nodes=(node,))):
                return ""
        return "each node in turn gave no response"


class CpuPressure(FaultKind):
    """Lets nodes run for a tenth of the time, as the CPU limit of a container does. Hooks are too slow for this."""

    needs_own_cluster = True

    async def apply_fault(self, injection: Injection) -> str:
        loop, stall_s, delayed = asyncio.get_running_loop(), injection.amount or injection.rng.choice(STALLS_S), 0
        ends_s = loop.time() + injection.seconds
        while loop.time() < ends_s and not injection.interrupted.is_set():
            await injection.perform("pause")
            try:
                async with asyncio.timeout(stall_s):
                    if not await injection.target.admin.responds(injection.nodes[0]):
                        # The node is still starting.
                        await loop.create_future()
            except TimeoutError:
                delayed += 1
            finally:
                await injection.perform("resume")
            await injection.hold(stall_s * RUNNING_SHARE / (1 - RUNNING_SHARE))
        return f"requests without a response for {stall_s:g} s: {delayed}" if delayed else ""
