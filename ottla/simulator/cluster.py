"""Whole brokers on a simulated network and simulated disks. They run the same classes as in production."""

import asyncio
import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, cast

from ottla.cluster.clocks.cluster_clock import SystemClock
from ottla.cluster.counters import NodeCounters
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.environment import BrokerEnvironment
from ottla.cluster.node.lifecycle import Lifecycle
from ottla.cluster.peers.links import Links
from ottla.cluster.replication.checkpoint_choice import RECOVERY_COST_MAX
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.callbacks import Callbacks
from ottla.common.clock import wall_ms
from ottla.common.concurrency import wait_for_futures
from ottla.common.interleaving import INTERLEAVING, Interleaving
from ottla.errors import first_error
from ottla.simulator.disk import SimDisk
from ottla.simulator.kafka import KAFKA, KAFKA_PORT, SimKafkaListener, SimSocket
from ottla.simulator.loop import SimLoop
from ottla.simulator.network import SimNetwork, SimPeerNetwork
from ottla.simulator.object_store import SimObjectStores
from ottla.simulator.process_disk import ProcessDisk
from ottla.simulator.services import SimCall, SimServices
from ottla.storage.disk import Disk
from ottla.test_cluster.interception import Interception
from ottla.test_cluster.known_state import state_of
from ottla.test_cluster.nodes import Action, ClusterState, FaultUnavailableError, Nodes
from ottla.test_cluster.pausable_loop import NODE

SHUTDOWN_TIMEOUT_S = 15.0
KILL_TIMEOUT_S = 1.0
FOUNDING_S = 30.0
# Disks of different speeds. A slow disk has much unsynced data when the power is cut.
SYNC_SECONDS = ((0.0002, 0.004), (0.001, 0.03), (0.01, 0.12))
# From removing followers from the ISR at every short delay to tolerating long ones.
LAG_MAX_MS = ("200", "1000", "10000")


class StillRunningError(AssertionError):
    """A task of a killed node has ignored its cancellation (docs/contributing/bugs.md, A1)."""


class SimNode:
    """One node, across all runs of its process."""

    def __init__(self, cluster: SimCluster, node_id: int) -> None:
        self.node_id = node_id
        self.disk = SimDisk(cluster.stream(f"disk {node_id}"), sync_seconds=cluster.sync_seconds)
        self.broker: Broker | None = None
        self.life: Lifecycle | None = None
        self.address = f"node{node_id}:9190"
        self.kafka = Endpoint(KAFKA, f"node{node_id}", KAFKA_PORT)
        self.voters = tuple(range(1, cluster.size + 1))
        self._cluster = cluster
        self._process_disk: ProcessDisk | None = None
        self._network: SimPeerNetwork | None = None
        self._services: SimServices | None = None
        self._listener: SimKafkaListener | None = None
        self._task: asyncio.Task[None] | None = None
        self.lives = 0
        self.is_paused = False
        self.clock_off_ms = 0
        """The error of the machine's wall clock. It may change at any time."""

    @property
    def alive(self) -> bool:
        """Return whether the process is running."""
        return self._task is not None and not self._task.done()

    @property
    def serves(self) -> bool:
        """Return whether the node serves clients: the controller has unfenced it."""
        return self.alive and self.broker is not None and self.broker.lease.unfenced.is_set()

    @property
    def listens(self) -> bool:
        """Return whether its sockets are open. A node that stops closes them before its process ends."""
        return self.alive and self.broker is not None and self._network is not None and not self._network.dead

    def start(self) -> None:
        """Start the process."""
        assert not self.alive, "the node is already running"
        self.check_outcome()
        self.disk.kill()
        self.lives += 1
        # A process may fail without ending the test, so it is in no TaskGroup. `_die` awaits it.
        self._task = asyncio.create_task(self._run_process(), name=f"node {self.node_id}")  # noqa: TID251

    def shown_ms(self) -> int:
        """Return the time that the wall clock of the node's machine shows."""
        return self._cluster.wall_ms() + self.clock_off_ms

    async def _run_process(self) -> None:
        NODE.set(self.node_id)
        cluster, config = self._cluster, self._cluster.config(self)
        INTERLEAVING.set(Interleaving(cluster.stream(f"delays {self.node_id} life {self.lives}"), cluster.yield_chance))
        process_disk = self._process_disk = ProcessDisk(self.disk)
        address = self.address
        network = self._network = SimPeerNetwork(
            cluster.network, self.node_id, address, lambda: self.broker.lineage if self.broker is not None else ""
        )
        self.broker = self._services = self._listener = None
        rng = cluster.stream(f"node {self.node_id} life {self.lives}")
        host, port = address.split(":")
        advertised = {"PEER": Endpoint("PEER", host, int(port))} | ({KAFKA: self.kafka} if cluster.has_kafka else {})
        disk, clock = cluster.hardware(self, process_disk)
        open_store = partial(cluster.stores.open_store, self.node_id)
        environment = BrokerEnvironment(
            disk, network, rng, clock, NodeCounters(), open_store, cluster.recovery_cost_max
        )
        self.broker = await Broker.open(config, environment, advertised)
        cluster.on_opened.run(self.broker)
        self.life = Lifecycle(self.broker)
        if cluster.has_kafka:
            self._listener = SimKafkaListener(self.broker, advertised)
            network.spawn(self._listener.open_when_unfenced())
        await self.life.run_broker()

    def accept_kafka(self, socket: SimSocket, received: asyncio.StreamReader) -> None:
        """Serve a Kafka connection until it ends or the process dies. Raises ConnectionRefusedError."""
        if not (self.listens and self._network and self._listener and self._listener.opened.is_set()):
            raise ConnectionRefusedError("connection refused")
        serving = self._network.spawn(self._listener.serve_socket(socket, received))
        serving.add_done_callback(lambda _: socket.close())

    def serve(self, call: SimCall) -> asyncio.Task[None] | None:
        """Answer a client's call until it ends or the process dies. Returns None when the node is not listening."""
        if self.broker is None or self._network is None or self._process_disk is None or not self.listens:
            return None
        if self._services is None:
            self._services = SimServices(self.broker, self._process_disk)
        return self._network.spawn(self._services.answer(call))

    async def lose_folder(self) -> None:
        """Kill the process and replace its disk by an empty one."""
        await self.cut_power()
        self.disk = SimDisk(
            self._cluster.stream(f"disk {self.node_id} after life {self.lives}"),
            sync_seconds=self._cluster.sync_seconds,
        )

    async def leave(self, safe_stop_timeout_s: float = 0) -> None:
        """Shut the node down in a controlled way. Kill it when that takes too long."""
        if safe_stop_timeout_s and self.broker is not None and self._network is not None:
            await wait_for_futures([self._network.spawn(self.broker.stop_permission.wait(safe_stop_timeout_s))])
        if self.broker is not None:
            assert self.life is not None
            self.life.stop()
        if self._task is not None:
            await wait_for_futures([self._task], timeout_s=SHUTDOWN_TIMEOUT_S)
        if self.alive:
            await self.kill()

    async def kill(self) -> None:
        """Kill the process. Its machine keeps the written data."""
        await self._die(self.disk.kill)

    async def cut_power(self) -> None:
        """Cut the power of the machine. Data that was not yet synced is lost."""
        await self._die(self.disk.crash)

    async def _die(self, lose: Callable[[], None]) -> None:
        self.check_outcome()
        self._cluster.resume(self.node_id)
        if self._process_disk is not None:
            self._process_disk.kill()
        if self._network is not None:
            self._network.kill()
        lose()
        self.broker = None
        if (task := self._task) is not None:
            task.cancel()
            _, lingering = await wait_for_futures([task], timeout_s=KILL_TIMEOUT_S)
            # The end of another fault may have started the node again.
            if self._task is task:
                self.outcome()
                self._task = None
            if lingering:
                raise StillRunningError(f"node {self.node_id} is still running after it was killed")

    def check_outcome(self) -> None:
        """Fail when the node ended by itself for another reason than a bad disk."""
        error = self.outcome()
        assert error is None or self.disk.failing is not None, f"node {self.node_id} ended by itself: {error!r}"

    def take_outcome(self) -> str:
        """Return the error that ended the last run, for a node that was expected to end by itself."""
        error = self.outcome()
        self._task = None
        return str(error and first_error(error))

    def outcome(self) -> BaseException | None:
        """Return the exception that ended the last run, if there was one."""
        if self._task is None or not self._task.done() or self._task.cancelled():
            return None
        return self._task.exception()


class SimCluster(Nodes):
    """Runs the simulated nodes 1 to n. One seed determines all randomness, in a stream for each name."""

    has_kafka = False
    """Whether the nodes have Kafka listeners."""
    yield_chance = 0.0
    """How often long work of the nodes yields to the event loop where it may, from 0 to 1."""
    recovery_cost_max = RECOVERY_COST_MAX
    """A node takes checkpoints when its logs have appended more batches than this since their last ones."""

    def __init__(self, seed: int, nodes: int = 3, *, lag_time_max_ms: int | None = None, **settings: Any) -> None:
        self.seed = seed
        self.settings = settings
        """Fields of `NodeConfig` for the nodes that start from now on."""
        self.size = nodes
        self.rng = self.stream("world")
        self.network = SimNetwork(self.stream("network"))
        self.stores = SimObjectStores(self.stream("object stores"))
        self.sync_seconds = self.rng.choice(SYNC_SECONDS)
        drawn = int(self.rng.choice(LAG_MAX_MS))
        self.static = {"replica.lag.time.max.ms": str(lag_time_max_ms or drawn)}
        self.on_opened: Callbacks[Broker] = Callbacks()
        """Runs when a node has opened its data directory, before it talks to others."""
        self.job_errors: list[Exception] = []
        """The unexpected errors of object storage. A node survives them, but a simulation fails."""
        self.on_opened.add(lambda broker: broker.object_storage.unexpected_errors.on_error.add(self.job_errors.append))
        self.nodes = [SimNode(self, node_id) for node_id in range(1, nodes + 1)]

    def stream(self, name: str) -> random.Random:
        """Return the random generator with this name."""
        return random.Random(f"{self.seed} {name}")

    def address(self, node_id: int) -> str:
        """Return a node's peer address."""
        return self.node(node_id).address

    def wall_ms(self) -> int:
        """Return the wall clock time, which advances with the virtual time."""
        return wall_ms()

    def config(self, node: SimNode) -> NodeConfig:
        """Return a node's settings, with the current addresses of the voters."""
        voters = ",".join(f"{voter}@{self.address(voter)}" for voter in node.voters)
        return NodeConfig(node_id=node.node_id, controller_quorum_voters=voters, static=self.static, **self.settings)

    def hardware(self, node: SimNode, disk: Disk) -> tuple[Disk, SystemClock]:
        """Return the disk and the clock for a starting node. A subclass may wrap them."""
        return disk, node

    def node(self, node_id: int) -> SimNode:
        """Return the node with this id."""
        return self.nodes[node_id - 1]

    def start_all(self) -> None:
        """Start all nodes that are down, without waiting for them."""
        for node in self.nodes:
            if not node.alive:
                node.start()

    def brokers(self) -> list[Broker]:
        """Return the brokers of live nodes that have opened their disks."""
        return [node.broker for node in self.nodes if node.alive and node.broker is not None]

    async def found(self) -> None:
        """Start all nodes, and wait until they have formed a cluster."""
        self.start_all()
        await until(self.is_whole, FOUNDING_S, "a cluster in which all nodes vote")

    def is_whole(self) -> bool:
        """Return whether all nodes are alive and have applied a voter set that contains all of them."""
        ids = {node.node_id for node in self.nodes}
        brokers = self.brokers()
        return len(brokers) == len(ids) and all(
            broker.driver.node.snapshot_position()[2].voters == ids for broker in brokers
        )

    async def stop(self) -> None:
        """Kill all nodes. Raises the first of `job_errors`."""
        await self.kill(*self.ids)
        if self.job_errors:
            raise self.job_errors[0]

    # Nodes.

    @property
    def ids(self) -> tuple[int, ...]:
        return tuple(node.node_id for node in self.nodes)

    @property
    def _reachable_nodes(self) -> frozenset[int]:
        """Return the live nodes that can reach another node, even if their disks are full."""
        return self.network.links.reachable_nodes(
            node.node_id for node in self.nodes if node.alive and not node.is_paused
        )

    @property
    def reachable(self) -> frozenset[int]:
        return frozenset(node for node in self._reachable_nodes if self.node(node).disk.capacity is None)

    @property
    def without_faults(self) -> frozenset[int]:
        return self.network.links.without_faults(self.reachable)

    def note(self, text: str) -> None:
        self.network.note(text)

    async def state(self) -> ClusterState:
        return state_of([broker for broker in self.brokers() if broker.node_id in self._reachable_nodes])

    @property
    def links(self) -> Links:
        return self.network.links

    async def perform(self, action: Action, node: int) -> None:
        machine = self.node(node)
        match action:
            case "kill":
                await machine.kill()
            case "power-cut":
                await machine.cut_power()
            case "start":
                if not machine.alive:
                    machine.start()
            case "pause":
                self.pause(node)
            case "resume":
                self.resume(node)
            case "fill-disk":
                machine.disk.capacity = machine.disk.used_bytes() + RESERVE_BYTES - 1
            case "free-disk":
                machine.disk.capacity = None
            case _:
                raise FaultUnavailableError(f"only a chaos run supports the action {action}")

    async def wait_until_serving(self, nodes: Sequence[int]) -> None:
        awaited = [self.node(node) for node in nodes if node in self.without_faults]
        description = f"nodes {', '.join(map(str, nodes))} to serve clients"
        await until(lambda: all(node.serves for node in awaited), FOUNDING_S, description)

    def intercept(self, interception: Interception) -> None:
        raise FaultUnavailableError(f"{interception}: simulated nodes do not intercept requests; use `ottla.Embedded`")

    def let_through(self, interception: Interception) -> None:
        """Do nothing: no request is ever intercepted."""

    # Shorthands for tests that inject their faults by hand.

    async def kill(self, *nodes: int) -> None:
        for node in nodes:
            await self.node(node).kill()

    async def cut_power(self, *nodes: int) -> None:
        for node in nodes:
            await self.node(node).cut_power()

    def pause(self, node: int) -> None:
        self.node(node).is_paused = True
        cast("SimLoop", asyncio.get_running_loop()).pause(node)

    def resume(self, node: int) -> None:
        if self.node(node).is_paused:
            self.node(node).is_paused = False
            cast("SimLoop", asyncio.get_running_loop()).resume(node)

    def cut(self, source: int, target: int) -> None:
        self.network.links.cut(source, target)

    def heal(self, source: int, target: int) -> None:
        self.network.links.heal(source, target)

    def heal_all(self) -> None:
        """Restore all links between nodes."""
        self.network.links.heal_all()

    def slow_down(self, source: int, target: int, by_s: float) -> None:
        self.network.links.slow_down(source, target, by_s)


async def until(condition: Any, timeout_s: float, what: str) -> None:
    """Wait in virtual time until `condition()` holds. Raises AssertionError, which names `what`."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + timeout_s
    while not condition():
        assert loop.time() < deadline_s, f"timed out after {timeout_s:g} virtual seconds, waiting for {what}"
        await asyncio.sleep(0.01)
