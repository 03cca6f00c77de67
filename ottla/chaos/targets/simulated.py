"""A cluster of real brokers in virtual time, on the simulated network and disks of `ottla.test_cluster`."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import cast

import msgspec

from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario, SimulatorOptions
from ottla.chaos.targets.impairments import ImpairedClock, ImpairedDisk, Impairment, Impairments
from ottla.chaos.targets.ports import ACTIONS, PartitionLayout, TargetAdmin, TargetType
from ottla.client.admin import Admin
from ottla.client.channels import CHANNELS
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import NoBrokerError
from ottla.client.kafka.client import KafkaSockets
from ottla.client.randomness import SEEDS
from ottla.cluster.clocks.cluster_clock import SystemClock
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.node.broker import Broker
from ottla.cluster.object_storage.messages import OBJECT_STORAGE
from ottla.cluster.replication.housekeeping import CHECKPOINT_ROUND_S
from ottla.cluster.settings.node_config import NodeConfig, load
from ottla.cluster.shares.messages import LOAD_SHARE_PARTITION, SHARE_STATE
from ottla.cluster.transactions.markers import WRITE_MARKERS
from ottla.cluster.transactions.service import VERIFY
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.common.wording import counted
from ottla.errors import OttlaError, first_error
from ottla.kraft.metadata.config_definitions import TOPIC_KEYS
from ottla.kraft.metadata.effective_config import config_layers
from ottla.kraft.metadata.image import TopicImage
from ottla.kraft.metadata.replication_defaults import replication_defaults
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC
from ottla.kraft.recovery import continue_as_only_voter
from ottla.kraft.store import RaftStore
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster, SimNode, StillRunningError
from ottla.simulator.invariants.watch import InvariantWatch
from ottla.storage import log_checkpoint
from ottla.storage.disk import Disk
from ottla.storage.indexes import active_index
from ottla.test_cluster.nodes import Action

log = get_logger("simulator")

CHECK_EVERY_S = 0.1
COLD_READ_S = (0.002, 0.05)
REPEAT_CHANCE = 0.1
"""The share of the requests for share states that arrive a second time, later."""
STORAGE_DELAY_MAX_S = 0.3
"""Delays the steps of a restore point, so that clients write between them."""


class _ImpairedCluster(SimCluster):
    """A simulated cluster with the settings of a scenario and with impairments."""

    has_kafka = True

    def __init__(self, scenario: ChaosScenario, seed: int) -> None:
        super().__init__(seed, scenario.nodes)
        self.network.links = self.impairments = Impairments(self.stream("impairments"))
        self.options = scenario.simulator or SimulatorOptions()
        self.yield_chance = self.options.yield_chance
        if self.options.slow_lookups:
            self.network.lookup_s = {}
        if self.options.frequent_checkpoints:
            self.recovery_cost_max = 0
        self._host_of = {node: host[0] for host in scenario.hosts for node in host}
        for node in self.nodes:
            node.voters = tuple(host[0] for host in scenario.hosts)
        if self.options.restores:
            self.network.slow_methods[OBJECT_STORAGE.name] = STORAGE_DELAY_MAX_S
        settings = {"offsets.topic.num.partitions": 2, **replication_defaults(self.size, self.static), **self.static}
        if scenario.transactions is not None:
            settings["transaction.state.log.num.partitions"] = 2
            methods = WRITE_MARKERS.name, VERIFY.name
            self.network.repeat_chances = dict.fromkeys(methods, scenario.transactions.late_requests)
        if scenario.shares is not None:
            settings["share.coordinator.state.topic.num.partitions"] = 2
            self.network.repeat_chances |= dict.fromkeys((SHARE_STATE.name, LOAD_SHARE_PARTITION.name), REPEAT_CHANCE)
        assignments = [f"{key}={value}" for key, value in (settings | scenario.node_settings).items()]
        self._config = load(None, {}, assignments)

    def config(self, node: SimNode) -> NodeConfig:
        voters = super().config(node).controller_quorum_voters
        host = self._host_of[node.node_id]
        config = msgspec.structs.replace(
            self._config, node_id=node.node_id, controller_quorum_voters=voters, broker_rack=f"rack-{host}"
        )
        return msgspec.structs.replace(config, broker_host=f"host-{host}") if self.options.hosts else config

    def hardware(self, node: SimNode, disk: Disk) -> tuple[Disk, SystemClock]:
        impaired = ImpairedDisk(disk, node.node_id, self.impairments)
        impaired.on_failed_sync.add(node.disk.failed_syncs.add)
        return cast("Disk", impaired), ImpairedClock(node, node.node_id, self.impairments)


class SimulatedTarget:
    """Implements ChaosTarget and OwnedTarget. SDK clients that its task creates afterwards connect to it."""

    target_type: TargetType = "simulator"
    is_ottla = True
    actions = ACTIONS[target_type]
    watches: tuple[str, ...] = ("crash", "invariant")

    def __init__(self, scenario: ChaosScenario, seed: int) -> None:
        self.cluster = _ImpairedCluster(scenario, seed)
        channels = SimChannels(self.cluster)
        CHANNELS.set(channels)
        SEEDS.set(self.cluster.stream("clients"))
        self.sockets: KafkaSockets | None = channels
        self.description = counted(scenario.nodes, "simulated Ottla node")
        self.ids = tuple(self.cluster.ids)
        self.grpc = ",".join(map(self.cluster.address, self.ids))
        self.kafka = ",".join(node.kafka.address for node in self.cluster.nodes)
        self.admin: TargetAdmin = _SimulatedAdmin(self.cluster, Admin(self.grpc))
        self.damaged: set[int] = set()
        self.damaged_replicas: set[tuple[int, str]] = set()
        self.invariants = InvariantWatch(self.cluster, self.damaged, self.damaged_replicas)
        self._crashes: list[str] = []
        self._checkpoint_begun: asyncio.Event | None = None

    async def open(self) -> None:
        self.cluster.start_all()

    async def close(self) -> None:
        for node in self.ids:
            await self.perform("kill", node)

    async def perform(self, action: Action, node: int) -> None:
        self._collect_crashes()
        try:
            await self._perform(action, node)
        except StillRunningError as error:
            self._crashes.append(str(error))

    async def _perform(self, action: Action, node: int) -> None:
        machine = self.cluster.node(node)
        match action:
            case "stop":
                await machine.leave(self.cluster.options.safe_stop_seconds)
            case "power-cut" if self.cluster.options.frequent_checkpoints and machine.alive:
                await self._until_checkpoint(machine)
                await self.cluster.perform(action, node)
            case "move":
                host, port = machine.address.split(":")
                machine.address = f"{host}:{int(port) + 1}"
            case "recover":
                store = await RaftStore.open(machine.disk)
                await continue_as_only_voter(
                    store, node, machine.address, self.cluster.stream(f"recovery {node} {machine.lives}")
                )
                await store.close()
                self.invariants.forget_quorum()
            case _:
                await self.cluster.perform(action, node)

    async def _until_checkpoint(self, machine: SimNode) -> None:
        """Wait until a node writes a file of a log's checkpoint, or turns out to be idle.

        Concurrent calls return together, so that an outage still hits all nodes at once.
        """
        if self._checkpoint_begun is not None:
            await self._checkpoint_begun.wait()
            return
        disk, rng = machine.disk, self.cluster.stream(f"power cut {machine.node_id} {machine.lives}")
        begun = self._checkpoint_begun = asyncio.Event()

        def on_step(step: str) -> None:
            if (log_checkpoint.FILE_NAME in step or active_index.SUFFIX in step) and rng.random() < 0.5:
                begun.set()

        disk.on_step = on_step
        try:
            await wait_for_event(begun, CHECKPOINT_ROUND_S)
        finally:
            disk.on_step = self._checkpoint_begun = None
            begun.set()

    def has_joined(self, node: int) -> bool:
        machine = self.cluster.node(node)
        return machine.serves and machine.broker is not None and machine.broker.joiner.enrolled.is_set()

    async def disturb(self) -> None:
        """Disturb the page cache, name lookups and the object store, if the scenario says so, until cancelled."""
        rng = self.cluster.stream("page cache")
        async with asyncio.TaskGroup() as tasks:
            if self.cluster.options.slow_lookups:
                tasks.create_task(self.cluster.network.slow_down_lookups(self.cluster.stream("lookups"), self.ids))
            if self.cluster.options.flaky_store:
                tasks.create_task(self.cluster.stores.misbehave())
            if self.cluster.options.damaging_store:
                tasks.create_task(self.cluster.stores.damage_uploads())
            if self.cluster.options.store_rollbacks:
                tasks.create_task(self.cluster.stores.go_back_in_time())
            while self.cluster.options.cold_reads:
                await asyncio.sleep(rng.uniform(0, 2))
                rng.choice(self.cluster.nodes).disk.evict(rng.choice(COLD_READ_S))

    async def watch(self, recorder: HistoryRecorder) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_invariants(recorder))
            while True:
                self._collect_crashes()
                while self._crashes:
                    recorder.record_violation("crash", self._crashes.pop(0))
                await asyncio.sleep(CHECK_EVERY_S)

    async def _watch_invariants(self, recorder: HistoryRecorder) -> None:
        """Record the first violation. Later ones would be its consequences."""
        try:
            await self.invariants.run()
        except AssertionError as error:
            recorder.record_violation("invariant", str(error))

    def _collect_crashes(self) -> None:
        for node in self.cluster.nodes:
            if (error := node.outcome()) is not None:
                node.take_outcome()
                error = first_error(error)
                log.error("a node has ended", node=node.node_id, error=str(error))
                has_bad_disk = node.node_id in self.damaged or node.disk.failing is not None
                if not has_bad_disk or not isinstance(error, OttlaError | OSError):
                    self._crashes.append(f"node {node.node_id} ended with {error!r}")

    def impair(self, fault: int, impairments: Sequence[Impairment]) -> None:
        self.cluster.impairments.set_fault(fault, impairments)

    def hits(self, fault: int) -> int:
        return self.cluster.impairments.hits[fault]

    def file_sizes(self, node: int) -> dict[str, int]:
        return {path: len(content) for path, content in self.cluster.node(node).disk.files().items()}

    async def read_data_file(self, node: int, path: str) -> bytes:
        return self.cluster.node(node).disk.read_file(path)

    async def replace_data_file(self, node: int, path: str, content: bytes | None) -> None:
        disk = self.cluster.node(node).disk
        self.invariants.recovery.note_damage(node, disk, path, content)
        if content is None:
            await disk.remove(path)
        elif disk.exists(path):
            disk.overwrite(path, content)
        else:
            await disk.write_atomic(path, content)

    async def patch_data_file(self, node: int, path: str, position: int, data: bytes) -> None:
        self.cluster.node(node).disk.patch(path, position, data)

    async def erase_data(self, node: int) -> None:
        self.invariants.recovery.forget_files(node)
        await self.cluster.node(node).lose_folder()


class _SimulatedAdmin:
    """Implements TargetAdmin. It reads the brokers' memory, because frequent requests would slow the simulation."""

    def __init__(self, cluster: SimCluster, admin: Admin) -> None:
        self._cluster = cluster
        self._admin = admin
        self._layouts: dict[str, tuple[TopicImage, dict[int, PartitionLayout]]] = {}

    def _broker(self, node: int) -> Broker:
        machine = self._cluster.node(node)
        if machine.broker is None or not machine.alive or machine.is_paused:
            raise NoBrokerError(f"node {node} does not respond")
        return machine.broker

    async def responds(self, node: int) -> bool:
        # A real request, because it is the evidence of a fault.
        try:
            await ClusterView(self._cluster.address(node)).refresh([])
        except NoBrokerError:
            return False
        return True

    async def layouts(self, node: int, topic: str) -> dict[int, PartitionLayout]:
        topic_image = self._broker(node).image.topic(topic)
        if topic_image is None:
            return {}
        # The observer asks 20 times a second, and an image never changes.
        image, layouts = self._layouts.get(topic, (None, {}))
        if image is not topic_image:
            layouts = {
                number: PartitionLayout(state.leader, state.leader_epoch, state.isr, state.replicas)
                for number, state in topic_image.partitions.items()
            }
            self._layouts[topic] = topic_image, layouts
        return dict(layouts)

    async def controller(self, node: int) -> tuple[int, int]:
        raft = self._broker(node).driver.node
        return raft.leader_id or -1, raft.term

    async def coordinator(self, node: int, group: str) -> int:
        return await Admin(self._cluster.address(node)).coordinator(group)

    async def transaction_coordinator(self, node: int, transactional_id: str) -> int:
        layouts = await self.layouts(node, TRANSACTIONS_TOPIC)
        return layouts[partition_for(transactional_id, len(layouts))].leader if layouts else -1

    async def delete_records(self, topic: str, partition: int, before_offset: int) -> None:
        await self._admin.delete_records(topic, partition, before_offset)

    async def create_topic(self, topic: str, partitions: int, replicas: int, config: Mapping[str, str]) -> None:
        await self._admin.create_topic(topic, partitions=partitions, replication_factor=replicas, configs=config)

    async def topic_config(self, topic: str) -> dict[str, str]:
        broker = self._broker(self._cluster.ids[0])
        layers = config_layers(broker.image, topic=topic, node_id=broker.node_id, static=broker.config.static)
        return {key: layers.topic_value(key)[0] for key in TOPIC_KEYS}

    async def produces_below_acks_all(self, node: int, topic: str) -> int | None:
        return self._broker(node).produce.traffic.produces_below_acks_all(topic)

    async def delete_topic(self, topic: str) -> None:
        await self._admin.delete_topic(topic)

    async def delete_group(self, group: str) -> None:
        await self._admin.delete_group(group)

    async def reassign(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        await self._admin.reassign(topic, partition, replicas)
