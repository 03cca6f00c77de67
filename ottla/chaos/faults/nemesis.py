"""Injects the planned faults of a test. Jepsen calls this part the nemesis."""

import asyncio
import math
import random
from collections.abc import Sequence
from typing import Protocol

from ottla.chaos.clients.workload import WorkloadClients, wait_while
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.failover import FailoverCheck
from ottla.chaos.faults.injection import Injection
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.faults.plan import PlannedFault
from ottla.chaos.history import FaultInjected, RunAborted
from ottla.chaos.observer import ClusterObserver
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import APP_ROLE, BASELINE_S, ChaosScenario, FaultMoment
from ottla.chaos.targets.ports import ChaosTarget
from ottla.common.concurrency import wait_for_event, wait_for_futures

POLL_S = 0.1
SETTLE_S = 0.5
"""How long after a fault all nodes may still report a replica as in sync, whose removal is not committed yet."""


class TestedService(Protocol):
    """The service under test, as far as faults concern it."""

    async def wait_for_recovery(self) -> bool:
        """Wait until the service has caught up since the last fault. Returns False if it has stalled."""
        ...

    async def read_acks_counts(self) -> None:
        """Record the nodes' counts of results with acks below all, which a restart of a node resets."""
        ...

    async def wait_for_moment(self, moment: FaultMoment) -> bool:
        """Keep the service busy, and return at that moment. Returns False, with a warning, if it was not observed."""
        ...

    def should_aim_again(self) -> bool:
        """Return whether no kill has landed after a commit so far, and another attempt may do so."""
        ...

    async def build_backlog(self) -> None:
        """Return at a moment at which the service has records in flight."""
        ...

    def next_instances(self, rng: random.Random, moment: FaultMoment | None) -> tuple[str, ...]:
        """Choose the instances for the next fault."""
        ...

    async def apply_fault(
        self, kind: str, instances: Sequence[str], injection: Injection, moment: FaultMoment | None
    ) -> str:
        """Do to instances what `FaultKind.apply_fault` does to nodes."""
        ...

    async def fail_sends(self, injection: Injection) -> str:
        """Kill the nodes while the service has results to send. Returns the observed effect, "" for none."""
        ...


class Nemesis:
    """Starts faults in the order of the plan. Without `stacks_faults`, a node has one fault at a time."""

    def __init__(
        self,
        scenario: ChaosScenario,
        target: ChaosTarget,
        observer: ClusterObserver,
        recorder: HistoryRecorder,
        *,
        stacks_faults: bool = False,
        first_number: int = 0,
        clients: WorkloadClients | None = None,
        service: TestedService | None = None,
    ) -> None:
        """Prepare to inject faults.

        Args:
            first_number: The number of the first fault, if another nemesis has worked on the target before.
            clients: The clients that a fault with `until_failover` waits for.
            service: Each fault waits for its recovery, too, and begins when it has records in flight.
        """
        self._service = service
        self._producers, self._readers = (clients.producers, clients.readers) if clients else ({}, {})
        self._first_number = first_number
        self._stacks_faults = stacks_faults
        self._scenario = scenario
        self._recovery_s = scenario.guarantees.recovery_seconds
        self._target = target
        self._observer = observer
        self._recorder = recorder
        self._interrupted = asyncio.Event()
        self._has_warned = False
        self._last_fault_end = 0.0
        self._active: list[asyncio.Task[None]] = []

    async def inject_faults(self, plan: Sequence[PlannedFault]) -> bool:
        """Follow the plan until the time is over and the required faults have run. Wait for the cluster to recover.

        Faults are never cancelled, because a hook must not be left half done. If this is cancelled, they end early, and
        it waits for that. Returns False if a hook has failed. Raises ChaosError.
        """
        for fault in plan:
            if fault.role.startswith("node:") and int(fault.role.removeprefix("node:")) not in self._target.ids:
                raise ChaosError(f"the role {fault.role} does not exist: use one of the nodes {self._target.ids}")
        try:
            await self._follow_plan(plan)
            return not self._interrupted.is_set()
        finally:
            self._interrupted.set()
            await self._wait_for_active()

    async def _follow_plan(self, plan: Sequence[PlannedFault]) -> None:
        began, was_exclusive, is_over = self._recorder.now(), False, False
        for number, fault in enumerate(plan, self._first_number):
            is_optional = not (fault.extends_test or fault.is_required)
            if is_over and is_optional:
                continue
            await self._wait_until(began + fault.at)
            due, rng = self._recorder.now(), random.Random(fault.seed)
            await self._let_metadata_settle(fault)
            is_exclusive = fault.is_exclusive or not self._scenario.overlap
            if (is_exclusive or was_exclusive) and not await self._wait_for_recovery():
                return
            was_exclusive = is_exclusive
            await self._prepare(fault)
            if fault.role == "controller" and self._observer.has_dedicated_controller:
                self._warn_of_dedicated_controller()
                continue
            nodes = () if fault.role == APP_ROLE else await self._choose_nodes(fault, rng)
            if not nodes and fault.role != APP_ROLE:
                if not await self._wait_for_recovery():
                    return
                raise ChaosError(f"none of the nodes {self._target.ids} has the role {fault.role}")
            if self._interrupted.is_set():
                break
            if self._recorder.now() > began + self._scenario.seconds and is_optional:
                is_over = True
                continue
            if not await self._start_with_repeats(number, fault, nodes, rng):
                return
            if fault.extends_test:
                if not await self._wait_for_recovery():
                    return
                began += self._recorder.now() - due
        await self._wait_until(began + self._scenario.seconds)
        await self._wait_for_recovery()

    async def _let_metadata_settle(self, fault: PlannedFault) -> None:
        if fault.is_exclusive:
            await self._wait_for_active()
            await self._wait_until(self._last_fault_end + SETTLE_S)

    async def _start_with_repeats(
        self, number: int, fault: PlannedFault, nodes: tuple[int, ...], rng: random.Random
    ) -> bool:
        """Start a fault, and repeat it while it misses its moment. Returns whether more faults may follow."""
        self._start_fault(number, await self._aim(fault), nodes, rng)
        for _ in range(fault.repeats):
            if not await self._wait_for_recovery():
                return False
            if self._service is None or not self._service.should_aim_again():
                break
            self._start_fault(number, await self._aim(fault), nodes, rng)
        return True

    def _has_delayed_records(self) -> bool:
        """Return whether a record that was sent before the end of the last fault still waits."""
        oldest = (next(iter(progress.sent_at.values()), math.inf) for progress in self._producers.values())
        return min(oldest, default=math.inf) < self._last_fault_end

    async def _prepare(self, fault: PlannedFault) -> None:
        if not self._scenario.overlap and (limit_s := self._scenario.guarantees.downtime_seconds):
            # The limit applies to one fault. A record that met two would exceed it in a healthy cluster.
            await wait_while(self._has_delayed_records, limit_s, self._recorder)
        if fault.lasting:
            await self._wait_until(self._recorder.now() + BASELINE_S)
        changes = KINDS[fault.kind].changes
        if changes and any(KINDS[kind].changes == changes for kind in self._observer.faulty.values()):
            await self._wait_for_active()

    async def _aim(self, fault: PlannedFault) -> PlannedFault:
        """Wait until the fault would meet a service at work. Returns it without its moment if that has not come."""
        if self._service is None:
            return fault
        # This comes first, because nothing may delay a fault once its moment has come.
        await self._service.read_acks_counts()
        if fault.moment and await self._service.wait_for_moment(fault.moment):
            return fault
        await self._service.build_backlog()
        return fault._replace(moment=None)

    def _start_fault(self, number: int, fault: PlannedFault, nodes: tuple[int, ...], rng: random.Random) -> None:
        files = fault.files or "*"
        suitable = [node for node in self._target.ids if KINDS[fault.kind].can_affect(self._target, node, files)]
        if nodes and suitable and set(nodes).isdisjoint(suitable):
            other = rng.choice(suitable)
            text = (
                f"The fault {fault.kind} could not affect node {nodes[0]} ({fault.role}), so it was applied to node "
                f"{other} instead."
            )
            self._recorder.record_warning(text)
            fault, nodes = fault._replace(role="any"), (other,)
        if KINDS[fault.kind].occupies_nodes:
            self._observer.faulty.update(dict.fromkeys(nodes, fault.kind))
        failover = None
        if fault.until_failover and nodes:
            failover = FailoverCheck(
                self._scenario, self._observer, self._recorder, producers=self._producers, readers=self._readers
            )
        injection = Injection(
            number=number,
            nodes=nodes,
            seconds=fault.seconds,
            recovery_s=self._recovery_s,
            rng=rng,
            target=self._target,
            observer=self._observer,
            interrupted=self._interrupted,
            amount=fault.amount,
            files=files,
            overlap=self._scenario.overlap,
            is_lasting=fault.lasting,
            leader_commits_alone=self._scenario.workload.topic_config.get("min.insync.replicas") == "1",
            damage=fault.damage,
            recorder=self._recorder,
            failover=failover,
        )
        # A TaskGroup would cancel the fault half done. `_wait_for_active` awaits the task and raises its error.
        self._active.append(asyncio.create_task(self._inject(fault, injection)))  # noqa: TID251

    def _warn_of_dedicated_controller(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            self._recorder.record_warning("The controller is not a broker, so its faults were left out.")

    async def _wait_until(self, time: float) -> None:
        await wait_for_event(self._interrupted, time - self._recorder.now())

    async def _choose_nodes(self, fault: PlannedFault, rng: random.Random) -> tuple[int, ...]:
        """Wait until nodes without a fault have the role. Returns none if no node gets it after the other faults."""
        may_stack = self._stacks_faults or not KINDS[fault.kind].occupies_nodes
        deadline = self._recorder.now() + self._recovery_s
        while self._recorder.now() < deadline:
            nodes = await self._observer.nodes_with_role(fault.role, rng)
            if nodes and (may_stack or self._observer.faulty.keys().isdisjoint(nodes)):
                return nodes
            if self._observer.faulty:
                deadline = self._recorder.now() + self._recovery_s
            await asyncio.sleep(POLL_S)
        return ()

    async def _inject(self, fault: PlannedFault, injection: Injection) -> None:
        recorder, start, evidence = self._recorder, self._recorder.now(), ""
        command_s = 0.0
        instances: tuple[str, ...] = ()
        if self._service is not None and fault.role == APP_ROLE:
            instances = self._service.next_instances(injection.rng, fault.moment)
        try:
            if self._service is not None and instances:
                evidence = await self._service.apply_fault(fault.kind, instances, injection, fault.moment)
            elif self._service is not None and fault.fails_sends:
                evidence = await self._service.fail_sends(injection)
            else:
                evidence = await KINDS[fault.kind].apply_fault(injection)
            if evidence and injection.failover is not None and injection.failover.outcome:
                evidence += f"; {injection.failover.outcome}"
            if injection.held_at and KINDS[fault.kind].can_wait_for_failover and not instances:
                command_s = injection.held_at[0] - start
        except ChaosError as error:
            recorder.record(RunAborted(recorder.now(), str(error)))
            self._interrupted.set()
        except Exception:
            self._interrupted.set()
            raise
        finally:
            self._last_fault_end = recorder.now()
            recorder.record(
                FaultInjected(
                    recorder.now(),
                    start,
                    fault.kind,
                    fault.role,
                    injection.nodes,
                    evidence,
                    fault.lasting,
                    instances,
                    command_s,
                    fails_sends=fault.fails_sends,
                    moment=fault.moment,
                )
            )
            if KINDS[fault.kind].occupies_nodes:
                for node in injection.nodes:
                    self._observer.faulty.pop(node, None)

    async def _wait_for_active(self) -> None:
        if self._active:
            await wait_for_futures(self._active)
        while self._active:
            self._active.pop().result()

    async def _wait_for_recovery(self) -> bool:
        """Wait until all faults have ended and the cluster is healthy, or record a violation.

        Returns whether more faults may follow.
        """
        await self._wait_for_active()
        if self._interrupted.is_set():
            # A hook has failed, so the cluster is not to blame for a missing node.
            return False
        if problem := await self._observer.wait_until_healthy(self._recovery_s):
            self._recorder.record_violation("no-recovery", f"{self._recovery_s:g} s after the last fault, {problem}")
        return not problem and (self._service is None or await self._service.wait_for_recovery())
