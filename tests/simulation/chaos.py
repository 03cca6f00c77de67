"""Runs chaos scenarios (docs/chaos/clusters.md) for tests that have clients or checks of their own.

Unlike in `ottla simulate`, a node can have several faults at once, and there are the kinds in MORE_KINDS.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from unittest.mock import patch

from msgspec.structs import replace

from ottla.chaos.checkers.verdict import Verdict, judge_history
from ottla.chaos.clients.workload import WorkloadClients
from ottla.chaos.faults.hardware import HELD, LinkFault, links_of
from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.faults.nemesis import Nemesis
from ottla.chaos.faults.plan import FIRST_AT_S, plan_faults
from ottla.chaos.history import ClientsReady, History, RunAborted, RunStarted
from ottla.chaos.observer import ClusterObserver
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario, FaultRule, Workload
from ottla.chaos.targets.simulated import CHECK_EVERY_S, SimulatedTarget
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.cluster import SimCluster
from tests.simulation.brokers import RECOVERY_S, TOPIC, create_topic, equal_logs
from tests.simulation.subscriber import Subscriber
from tests.support.callers import ANYBODY


def _cluster(injection: Injection) -> SimCluster:
    assert isinstance(injection.target, SimulatedTarget)
    return injection.target.cluster


class LostSyncs(FaultKind):
    """Makes syncs fail and drop their data, as Linux does, until the machine is rebooted."""

    def __init__(self, path_prefix: str) -> None:
        self._path_prefix = path_prefix

    async def apply_fault(self, injection: Injection) -> str:
        node = _cluster(injection).node(*injection.nodes)
        node.disk.failing = self._path_prefix
        await injection.hold()
        logs = node.broker.directory.logs.values() if node.broker else ()
        has_failed = not node.alive or any(log.state.offline is not None for log in logs)
        await injection.perform("power-cut")
        node.disk.failing = None
        await injection.perform("start")
        return "the node has ended, or a log is offline" if has_failed else ""


class CutFromLeader(LinkFault):
    """Cuts a node from the leader of the first partition that it does not lead."""

    def _places(self, injection: Injection) -> Iterator[tuple[int, int]]:
        (node,) = injection.nodes
        leaders = [layout.leader for layout in injection.observer.layouts.values() if layout.leader != node]
        yield from links_of(self._shape, node, leaders)


class MoreTopics(FaultKind):
    """Creates ten topics on all nodes, through the broker with the newest metadata."""

    async def apply_fault(self, injection: Injection) -> str:
        cluster = _cluster(injection)
        broker = max(cluster.brokers(), key=lambda broker: broker.image.offset)
        topics = tuple(NewTopic(name=f"more-{n}", partitions=1, replication_factor=cluster.size) for n in range(10))
        await broker.admin.change(ANYBODY, CreateTopics(topics=topics), 5.0)
        return "the topics were created" if broker.image.topic(topics[-1].name) else ""


MORE_KINDS = {
    "lost-syncs": LostSyncs(""),
    "lost-log-syncs": LostSyncs(f"{TOPIC}-"),
    "cut-from-leader": CutFromLeader("one", "cut", HELD),
    "cut-one-way-to-leader": CutFromLeader("one-way", "cut", HELD),
    "more-topics": MoreTopics(),
}
NODE_FAULTS = (
    *[FaultRule(("kill", "power-cut"), seconds=1)] * 3,
    FaultRule(("power-cut",), ("all",), 0.01),
    FaultRule(("full-disk", "lost-syncs", "lost-log-syncs"), seconds=2),
)
NETWORK_FAULTS = (
    FaultRule(("isolate", "isolate-incoming", "isolate-outgoing", "cut", "cut-one-way"), seconds=2),
    *[FaultRule(("slow",), ("all",), 2, amount=0.06)] * 2,
    FaultRule(("breaking-connections",), ("all",), 2, amount=0.01),
)
WORKLOAD = Workload(partitions=2, rate=20, producers=("grpc", "kafka"), consumers=("kafka",), groups=())


def scheduled(seed: int, seconds: float, faults: Sequence[FaultRule]) -> ChaosScenario:
    """Return a scenario whose faults do not wait for the recovery from earlier ones."""
    return ChaosScenario(seed=seed, seconds=seconds, overlap=True, workload=WORKLOAD, faults=tuple(faults))


def random_faults(
    seed: int, seconds: float, rules: Sequence[FaultRule] = NODE_FAULTS + NETWORK_FAULTS
) -> ChaosScenario:
    """Return a scenario with frequent faults. They begin early, because quiet seconds cost as much time."""
    early_s = FIRST_AT_S - 0.5
    with patch.dict(KINDS, MORE_KINDS):
        plan = plan_faults(replace(scheduled(seed, seconds + early_s, rules), fault_every=0.7), seed)
    return scheduled(seed, seconds, [replace(fault.as_rule(), at=fault.at - early_s) for fault in plan])


class ChaosCluster:
    """The simulated cluster of a scenario. The test creates TOPIC and runs the clients."""

    def __init__(self, scenario: ChaosScenario) -> None:
        self._scenario = scenario
        self._seed = scenario.seed or 0
        self.target = SimulatedTarget(scenario, self._seed)
        self.cluster: SimCluster = self.target.cluster
        self.recorder = HistoryRecorder()
        self._observer = ClusterObserver(self.target, TOPIC, "", self.recorder)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[SimCluster]:
        """Run the nodes and check their invariants during the block. Raises AssertionError for any anomaly."""
        self.recorder.record(RunStarted(0, self._scenario, self.target.description, self.target.ids))
        await self.target.open()
        try:
            async with asyncio.TaskGroup() as tasks:
                watchers = tasks.create_task(self.target.watch(self.recorder)), tasks.create_task(self._observer.run())
                yield self.cluster
                await self.target.close()
                await asyncio.sleep(CHECK_EVERY_S)
                for task in watchers:
                    task.cancel()
            self.check_history()
        except BaseException as error:
            error.add_note(f"seed {self._seed}: {', '.join(map(str, History(self.recorder.events).faults))}")
            raise

    async def inject_faults(self) -> None:
        """Inject the faults of the scenario, and wait until the cluster has recovered from them."""
        nemesis = Nemesis(self._scenario, self.target, self._observer, self.recorder, stacks_faults=True)
        self.recorder.record(ClientsReady(self.recorder.now()))
        with patch.dict(KINDS, MORE_KINDS):
            await nemesis.inject_faults(plan_faults(self._scenario, self._seed))
        self.check_history(only=("crash", "invariant", "no-recovery"))

    def check_history(self, only: Sequence[str] | None = None) -> Verdict:
        """Raise AssertionError if the history has an anomaly. only: the names of those that count."""
        history = History(self.recorder.events)
        verdict = judge_history(history)
        anomalies = [f"{one.name}: {one.text}" for one in verdict.anomalies if only is None or one.name in only]
        assert not anomalies, anomalies
        assert not history.of_type(RunAborted)
        return verdict


async def run_scenario(scenario: ChaosScenario) -> tuple[Verdict, str]:
    """Run the scenario's workload, and a subscriber for each partition. Returns the verdict and the network's trace."""
    chaos, partitions = ChaosCluster(scenario), scenario.workload.partitions
    clients = WorkloadClients(scenario.workload, chaos.target, TOPIC, chaos.cluster.seed, chaos.recorder)
    async with chaos.running() as cluster:
        await create_topic(cluster, cluster.stream("admin"), partitions, min_isr=min(2, cluster.size))
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            for partition in range(partitions):
                tasks.create_task(Subscriber(cluster, chaos.recorder, partition).run(stop))
            await clients.start_clients(tasks, RECOVERY_S)
            await chaos.inject_faults()
            stop.set()
            await clients.finish_clients(RECOVERY_S)
        await equal_logs(cluster, partitions)
    assert not any(producer.errors for producer in clients.producers.values()), "a producer gave up on a record"
    return chaos.check_history(), cluster.network.trace
