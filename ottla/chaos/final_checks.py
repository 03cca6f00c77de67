"""Checks a simulated cluster after its clients have stopped: its replicas are intact, and it comes to rest."""

import asyncio
from contextlib import suppress

from msgspec.structs import replace

from ottla.chaos.clients.workload import wait_while
from ottla.chaos.faults.nemesis import Nemesis
from ottla.chaos.faults.plan import plan_faults
from ottla.chaos.faults.replicas import scrub_problem
from ottla.chaos.history import ViolationObserved
from ottla.chaos.observer import ClusterObserver
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario, FaultRule
from ottla.chaos.targets.ports import TEST_RETENTION
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.client.errors import ClientError
from ottla.client.producer import Producer
from ottla.cluster.messaging.consumers.pulled_group import IDLE_S

QUIET_S = 6.0
"""Longer than the interval at which leaders move back to their preferred replicas."""
IDLE_FAULT_S = 24.0
"""Enough for the longest `replica.lag.time.max.ms` of a simulation to shrink the ISRs, and for QUIET_S."""
LAST_WRITE_S = 2.0


class FinalChecks:
    """Records what it finds as violations of invariants."""

    def __init__(
        self, scenario: ChaosScenario, target: SimulatedTarget, observer: ClusterObserver, recorder: HistoryRecorder
    ) -> None:
        self._scenario = scenario
        self._target = target
        self._observer = observer
        self._recorder = recorder

    async def run(self, fault_count: int) -> None:
        """Run the checks, unless the cluster has already failed. Their fault is numbered after `fault_count` others."""
        if any(isinstance(event, ViolationObserved) for event in self._recorder.events):
            return
        try:
            if kinds := self._target.cluster.options.idle_faults:
                await self._check_idle_during_fault(kinds, fault_count)
            else:
                await self._check_idle()
            problem = await scrub_problem(self._target.grpc)
            assert not problem, f"at the end, {problem}"
            self._target.invariants.check_at_rest()
        except AssertionError as error:
            self._recorder.record_violation("invariant", str(error))

    def _metadata_offset(self) -> int:
        return max((broker.image.offset for broker in self._target.cluster.brokers()), default=0)

    def _freed_records(self) -> int:
        image = max((broker.image for broker in self._target.cluster.brokers()), key=lambda image: image.offset)
        return sum(log.freed_offset for logs in image.remote_logs.values() for log in logs.values())

    async def _entries_in_quiet_time(self) -> int:
        before = self._metadata_offset()
        await asyncio.sleep(QUIET_S)
        return self._metadata_offset() - before

    async def _check_idle(self) -> None:
        deadline = self._recorder.now() + self._scenario.guarantees.recovery_seconds
        while entries := await self._entries_in_quiet_time():
            assert self._recorder.now() < deadline, (
                f"the idle cluster wrote {entries} metadata entries in {QUIET_S:g} s"
            )

    async def _check_idle_during_fault(self, kinds: tuple[str, ...], fault_number: int) -> None:
        # Some time after its last pull, a group writes its state to its retry log, and the backup records that.
        brokers = self._target.cluster.brokers
        await wait_while(
            lambda: any(broker.messaging.pull_service.has_groups for broker in brokers()), IDLE_S, self._recorder
        )
        rule = FaultRule(kinds, ("leader", "follower", "controller"), IDLE_FAULT_S, at=1, once=True)
        scenario = replace(self._scenario, faults=(rule,), overlap=False, seconds=IDLE_FAULT_S)
        topic, plan = f"{self._observer.topic}-idle", plan_faults(scenario, scenario.seed or 0)
        await self._target.admin.create_topic(topic, scenario.nodes, 3, {**TEST_RETENTION, "min.insync.replicas": "2"})
        self._observer.other_topics.append(topic)
        nemesis = Nemesis(scenario, self._target, self._observer, self._recorder, first_number=fault_number)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(nemesis.inject_faults(plan))
            await wait_while(lambda: not self._observer.faulty, scenario.guarantees.recovery_seconds, self._recorder)
            quiet_from = self._recorder.now() + IDLE_FAULT_S - QUIET_S - 1
            await self._write_last_records(topic)
            await asyncio.sleep(quiet_from - self._recorder.now())
            freed = self._freed_records()
            # A slow disk may only now let a tiered partition free its last segments. That ends by itself.
            entries = await self._entries_in_quiet_time() - (self._freed_records() - freed)
        assert entries <= 0, f"the idle cluster wrote {entries} metadata entries in {QUIET_S:g} s of {plan[0].kind}"

    async def _write_last_records(self, topic: str) -> None:
        """Write to every partition once. The fault may keep a record uncommitted, and then nothing follows it."""
        with suppress(ClientError):
            async with Producer(self._target.grpc, delivery_timeout_s=LAST_WRITE_S) as producer:
                for partition in range(self._scenario.nodes):
                    await producer.send(topic, b"last", partition=partition)
