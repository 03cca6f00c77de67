"""One chaos test, from the start of its cluster to the end of its history."""

import asyncio
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from ottla.chaos.apps.python_app import PythonApp
from ottla.chaos.apps.service import ServiceUnderTest
from ottla.chaos.clients.workload import WorkloadClients
from ottla.chaos.counters.workload import CounterClients
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.failover import with_client_timeouts, with_downtime_limits
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.faults.nemesis import Nemesis
from ottla.chaos.faults.plan import count_in_time, expected_seconds, plan_faults
from ottla.chaos.faults.replicas import DamageReplica
from ottla.chaos.faults.support import check_supported
from ottla.chaos.final_checks import FinalChecks
from ottla.chaos.history import ClientsReady, RunAborted, RunStarted, TopicDescribed, ViolationObserved
from ottla.chaos.jobs.workload import JobClients
from ottla.chaos.observer import ClusterObserver
from ottla.chaos.orders.workload import OrderClients
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario, Workload
from ottla.chaos.shares.workload import ShareClients
from ottla.chaos.storage.restores import URL_KEY, RestoreCheck
from ottla.chaos.storage.workload import StorageClients
from ottla.chaos.targets.ports import TEST_RETENTION, ChaosTarget, OwnedTarget, ServiceInstances
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.chaos.timers.workload import TimerClients
from ottla.chaos.transactions.workload import TransactionClients
from ottla.client.errors import ClientError
from ottla.common.concurrency import run_uncancelled
from ottla.errors import ErrorCode, OttlaError, first_error
from ottla.kraft.metadata.config_definitions import SAFETY_KEYS
from ottla.retries import topic_names

START_TIMEOUT_S = 90.0
REPORT_OBSTACLE_AFTER_S = 10.0
"""After this time, the user learns why the test has not begun."""
REPLICAS = 3
WORKLOAD_BESIDE_SERVICE = Workload(rate=10, producers=("grpc",), consumers=("grpc",), groups=())
"""The default with a service. It checks the cluster, and leaves the processor to the service."""
NOT_FOUND_CODES = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.GROUP_ID_NOT_FOUND)


class ChaosRun:
    """Runs a scenario on a real or simulated cluster. `recorder` has the history."""

    def __init__(
        self, scenario: ChaosScenario, target: ChaosTarget, topic: str, instances: ServiceInstances | None = None
    ) -> None:
        """Plan the test. Raises ChaosError.

        Args:
            topic: It must not be in use, and also begins the names of the groups.
            instances: Those of the scenario's service, if it has one.
        """
        if scenario.service and scenario.workload == Workload():
            scenario = replace(scenario, workload=WORKLOAD_BESIDE_SERVICE)
        self.scenario = scenario = with_client_timeouts(scenario)
        assert scenario.seed is not None
        self._target = target
        self._topic = topic
        self._plan = plan_faults(scenario, scenario.seed)
        self.expected_s = expected_seconds(self._plan, scenario)
        check_supported(scenario, target)
        self.recorder = HistoryRecorder()
        large_records = scenario.simulator is not None and scenario.simulator.large_records
        self.clients = WorkloadClients(
            scenario.workload, target, topic, scenario.seed, self.recorder, large_records=large_records
        )
        self._storage = StorageClients(scenario.storage, target, topic, scenario.seed, self.recorder)
        self._app: PythonApp | ServiceUnderTest | None = None
        self.service: ServiceUnderTest | None = None
        if scenario.service is not None:
            assert instances is not None
            self._app = self.service = ServiceUnderTest(scenario, target, instances, topic, self.recorder)
        elif scenario.app is not None:
            self._app = PythonApp(scenario, target, self.recorder)
        self._transactions: TransactionClients | None = None
        if scenario.transactions is not None:
            self._transactions = TransactionClients(scenario.transactions, target, topic, scenario.seed, self.recorder)
        self._shares = ShareClients(scenario, target, topic, self.recorder) if scenario.shares else None
        self._counters = CounterClients(scenario, target, topic, self.recorder) if scenario.counters else None
        self._orders = OrderClients(scenario, target, topic, self.recorder) if scenario.orders else None
        self._timers = TimerClients(scenario, target, topic, self.recorder) if scenario.timers else None
        self._jobs = JobClients(scenario, target, topic, self.recorder) if scenario.jobs else None
        self.observer = ClusterObserver(target, topic, f"{topic}-group-1", self.recorder)
        self.observer.input_topic = scenario.service.topics[0] if scenario.service else ""
        self.observer.hosts = scenario.hosts if isinstance(target, OwnedTarget) else []
        self._restores: RestoreCheck | None = None
        options = scenario.simulator
        if isinstance(target, SimulatedTarget) and options and (options.restores or scenario.node_config.get(URL_KEY)):
            self._restores = RestoreCheck(scenario, target, topic, self._storage, self.recorder)
        self.phase = "waiting for the cluster"
        self.obstacle = ""
        """Why the cluster was not healthy at the start, if that took long."""
        self.ready_at: float | None = None
        """When all clients had begun to work."""
        self.leftovers: list[str] = []
        """What the test could not delete or undo, and why."""
        self._has_topic = False

    async def execute(self, environment: Mapping[str, str]) -> None:
        """Run the test. If it cannot be completed, the history says why. A cancellation ends all faults first."""
        target, recorder = self._target, self.recorder
        try:
            try:
                await target.open()
            finally:
                self.scenario = with_downtime_limits(self.scenario, is_ottla=target.is_ottla)
                watches = tuple(self._watches())
                planned = count_in_time(self._plan, self.scenario)
                started = RunStarted(
                    time=0,
                    scenario=self.scenario,
                    cluster=target.description,
                    nodes=target.ids,
                    watches=watches,
                    environment={**environment},
                    planned_faults=planned,
                    instances=self.service.instances.names if self.service else (),
                    required_faults=tuple((fault.kind, fault.role) for fault in self._plan if fault.is_required),
                )
                recorder.record(started)
            # A task of its own, awaited here: a failed TaskGroup may leave a cancellation request on its task.
            await asyncio.create_task(self._run_phases())  # noqa: TID251
        except* OttlaError as errors:
            recorder.record(RunAborted(recorder.now(), str(first_error(errors))))
        finally:
            await run_uncancelled(self._clean_up())

    def _watches(self) -> Iterator[str]:
        yield from (*self._target.watches, "no-recovery", *(self._app.watches if self._app else ()))
        if self.scenario.guarantees.no_slow_nodes and self._target.grpc:
            yield "judged-slow"
        if self.scenario.waits_for_failovers:
            yield "no-failover"
        if self._storage.topics:
            yield "wrong-read"
        if self._counters is not None:
            yield "lost-update"
        if self._orders is not None:
            yield "torn-change"
        if self._timers is not None:
            yield "wrong-timer"
        if self._jobs is not None:
            yield from ("wrong-job", "stalled-queue")
        if self._restores is not None:
            yield "wrong-restore"
        if any(isinstance(KINDS[fault.kind], DamageReplica) for fault in self._plan):
            yield "unrepaired"

    async def _clean_up(self) -> None:
        self.phase = "cleaning up"
        if self.service is not None:
            self.leftovers += await self.service.close()
        if self._has_topic and not isinstance(self._target, OwnedTarget):
            await self._delete_topics_and_groups()
        await self._target.close()

    async def _run_phases(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            watching = [tasks.create_task(self._target.watch(self.recorder)), tasks.create_task(self.observer.run())]
            if "judged-slow" in self._watches():
                watching.append(tasks.create_task(self.observer.report_slow_nodes()))
            if (self.scenario.node_config or self.scenario.host_load) and not isinstance(self._target, OwnedTarget):
                text = "The cluster was already running, so node_config and host_load were not applied."
                self.recorder.record_warning(text)
            if self.scenario.waits_for_failovers and len(self._target.ids) == 1:
                raise ChaosError("no other node can take over in a single-node cluster: remove until_failover")
            await self._create_topic()
            self.phase = "starting clients"
            await self._start_clients(tasks)
            await self._describe_topics()
            self.phase, self.ready_at = "injecting faults", self.recorder.now()
            self.recorder.record(ClientsReady(self.ready_at))
            await self._inject_faults(tasks)
            await self._check_queue_counts()
            self.phase = "reading the log"
            await self._finish_clients(tasks)
            if self._restores is not None:
                await self._restores.end_backups()
            if self.scenario.simulator is not None and isinstance(self._target, SimulatedTarget):
                await FinalChecks(self.scenario, self._target, self.observer, self.recorder).run(len(self._plan))
            for task in watching:
                task.cancel()
        if self._restores is not None:
            await self._target.close()
            await self._restores.check_restores()

    async def _start_clients(self, tasks: asyncio.TaskGroup) -> None:
        if self._app is not None:
            await self._app.start_app(tasks, self.scenario.workload.partitions, min(REPLICAS, len(self._target.ids)))
        if self.service is not None and self.service.group:
            self.observer.group = self.service.group
        await self.clients.start_clients(tasks, START_TIMEOUT_S)
        self.observer.other_topics = [*self._retry_logs(), *(self._app.topics if self._app else ())]
        if self._transactions is not None:
            await self._transactions.start_transactions(tasks, START_TIMEOUT_S)
            self.observer.transaction_inputs = self._transactions.inputs
        if self._shares is not None:
            transactional = self._transactions.topics.partition_counts if self._transactions else {}
            await self._shares.start_shares(tasks, transactional, START_TIMEOUT_S)
            self.observer.share_group = self._shares.group
            self.observer.share_keys = sorted(self._shares.coordinator_keys)
        self._storage.start_storage(tasks)
        if self._counters is not None:
            self._counters.start_counters(tasks)
        if self._orders is not None:
            self._orders.start_orders(tasks)
        if self._timers is not None:
            self._timers.start_timers(tasks)
        if self._jobs is not None:
            self._jobs.start_jobs(tasks)
            self.observer.other_topics.append(topic_names.retry_log(self._jobs.group, self._jobs.topic))

    async def _inject_faults(self, tasks: asyncio.TaskGroup) -> None:
        target = self._target
        disturbing = tasks.create_task(target.disturb()) if isinstance(target, SimulatedTarget) else None
        nemesis = Nemesis(
            self.scenario, target, self.observer, self.recorder, clients=self.clients, service=self.service
        )
        if not await nemesis.inject_faults(self._plan):
            raise ChaosError("the state of the nodes is unknown, so the log was not read")
        if disturbing is not None:
            disturbing.cancel()

    async def _finish_clients(self, tasks: asyncio.TaskGroup) -> None:
        if self._timers is not None:
            await self._timers.finish_timers(self.scenario.guarantees.recovery_seconds)
        if self._orders is not None:
            await self._orders.finish_orders(self.scenario.guarantees.recovery_seconds)
        if self._jobs is not None:
            await self._jobs.finish_jobs(self.scenario.guarantees.recovery_seconds)
        if self._transactions is not None:
            await self._transactions.finish_transactions(tasks, self.scenario.guarantees.recovery_seconds)
        await self._storage.finish_storage(self.scenario.guarantees.recovery_seconds)
        if self._counters is not None:
            await self._counters.finish_counters(self.scenario.guarantees.recovery_seconds)
        await self.clients.finish_clients(self.scenario.guarantees.recovery_seconds)
        await self._check_queue_counts()
        if self._shares is not None:
            await self._shares.finish_shares(self.scenario.guarantees.recovery_seconds)
        if self._app is not None:
            self.phase = "waiting for the last results"
            await self._app.finish_app()

    async def _check_queue_counts(self) -> None:
        if self.scenario.simulator is not None and isinstance(self._target, SimulatedTarget):
            await self.clients.check_queue_counts(self.scenario.guarantees.recovery_seconds)

    def _retry_logs(self) -> list[str]:
        return [topic_names.retry_log(group, self._topic) for group in sorted(self.clients.groups)]

    async def _create_topic(self) -> None:
        await self._require_health()
        workload, replicas = self.scenario.workload, min(REPLICAS, len(self._target.ids))
        config = {**TEST_RETENTION, "min.insync.replicas": str(replicas // 2 + 1)}
        self._has_topic = True
        if self._transactions is not None:
            await self._transactions.create_topics(replicas, config)
            self.observer.transaction_topics = [*self._transactions.topics.partition_counts]
        await self._storage.create_topics(replicas, config)
        self.observer.storage_topics = [*self._storage.topics]
        if self._orders is not None:
            await self._orders.create_topics(replicas, config)
            self.observer.storage_topics += self._orders.topics
        for clients in (self._counters, self._timers, self._jobs):
            if clients is not None:
                await clients.create_topic(replicas, config)
                self.observer.storage_topics.append(clients.topic)
        replicas, config = min(workload.replicas, replicas), config | workload.topic_config
        await self._target.admin.create_topic(self._topic, workload.partitions, replicas, config)
        self.observer.expects_topic = True
        await self._require_health()

    async def _describe_topics(self) -> None:
        admin = self._target.admin
        for topic in (self._topic, *(self.service.topics if self.service else ())):
            try:
                layouts, config = await admin.layouts(self._target.ids[0], topic), await admin.topic_config(topic)
            except ClientError as error:
                self.recorder.record_warning(f"The topic {topic} was not checked for weak settings: {error}.")
            else:
                if layouts:
                    replicas = min(len(layout.replicas) for layout in layouts.values())
                    safety = {key: config[key] for key in SAFETY_KEYS if key in config}
                    self.recorder.record(TopicDescribed(self.recorder.now(), topic, replicas, safety))

    async def _require_health(self) -> None:
        deadline = self.recorder.now() + START_TIMEOUT_S
        while problem := await self.observer.wait_until_healthy(REPORT_OBSTACLE_AFTER_S):
            has_crashed = any(isinstance(event, ViolationObserved) for event in self.recorder.events)
            if has_crashed or self.recorder.now() > deadline:
                raise ChaosError(f"the cluster was not healthy before any fault was injected: {problem}")
            self.obstacle = problem

    async def _delete_topics_and_groups(self) -> None:
        admin, groups = self._target.admin, sorted(self.clients.groups)
        await self.observer.wait_until_healthy(self.scenario.guarantees.recovery_seconds)
        topics = [self._topic, *self._retry_logs()]
        if self._transactions is not None:
            groups.append(self._transactions.group)
            topics += self._transactions.topics.partition_counts
        if self._shares is not None:
            groups.append(self._shares.group)
        topics += (clients.topic for clients in (self._counters, self._timers) if clients is not None)
        topics += self._orders.topics if self._orders else ()
        for delete, names in ((admin.delete_group, groups), (admin.delete_topic, topics)):
            for name in names:
                try:
                    await delete(name)
                except ClientError as error:
                    if error.code not in NOT_FOUND_CODES:
                        self.leftovers.append(f"{name} was not deleted: {error}")
