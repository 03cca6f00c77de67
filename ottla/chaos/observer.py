"""Follows leaders, in-sync replicas and the controller while a test runs."""

import asyncio
import random
from contextlib import suppress

from ottla.chaos.history import ControllerObserved, PartitionObserved
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets.ports import ChaosTarget, PartitionLayout, SharedTarget
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.cluster.coordination.placement import partition_for
from ottla.common.concurrency import run_until_first_ends
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC

PARTITIONS_EVERY_S = 0.05
CONTROLLER_EVERY_S = 0.2
SLOW_NODES_EVERY_S, SLOW_NODES_TIMEOUT_S = 1.0, 4.0


class ClusterObserver:
    """Records changes of the metadata, finds the node that has a role, and waits for recovery."""

    def __init__(self, target: ChaosTarget, topic: str, group: str, recorder: HistoryRecorder) -> None:
        self._target = target
        self.topic = topic
        self.group = group
        """The group whose coordinator has the role "coordinator"."""
        self._recorder = recorder
        self.layouts: dict[int, PartitionLayout] = {}
        self.original_replicas: dict[int, tuple[int, ...]] = {}
        """The replicas that each partition had before the first fault."""
        self._controller = self._term = -1
        self.faulty: dict[int, str] = {}
        """The kind of the current fault of each node that has one. Their metadata may be old."""
        self.expects_topic = False
        self.other_topics: list[str] = []
        """Topics that clients use, and that must be in sync if they exist."""
        self.input_topic = ""
        """The topic that the service under test reads. The roles "leader" and "follower" refer to it."""
        self.transaction_topics: list[str] = []
        self.storage_topics: list[str] = []
        self.transaction_inputs: dict[str, tuple[str, int]] = {}
        """The topic and partition that each transactional id processes."""
        self.share_group = ""
        self.share_keys: list[str] = []
        """The keys that choose the share coordinators of the share group."""
        self.hosts: list[tuple[int, ...]] = []
        """The nodes of each host, the voter first. Empty if unknown."""
        self._sources: list[int] = []
        self._under_replicated_before: set[str] | None = None

    @property
    def has_dedicated_controller(self) -> bool:
        """Whether the leader of the metadata quorum is not one of the brokers, as is usual for Apache Kafka."""
        return self._controller >= 0 and self._controller not in self._target.ids

    @property
    def controller(self) -> int:
        """The latest known leader of the metadata quorum, or -1."""
        return self._controller

    async def run(self) -> None:
        """Observe until cancelled."""
        await run_until_first_ends(self._follow_partitions(), self._follow_controller())

    async def report_slow_nodes(self) -> None:
        """Record each node that the cluster judges to be slow, until cancelled. A judgement lasts 10 s or longer."""
        reported: set[int] = set()
        async with Admin(self._target.grpc) as admin:
            while True:
                # Faults make requests fail; the next round asks again.
                with suppress(ClientError, TimeoutError):
                    async with asyncio.timeout(SLOW_NODES_TIMEOUT_S):
                        brokers = (await admin.describe_cluster()).brokers
                    for broker in brokers:
                        reasons = [
                            fault.description for fault in broker.degradations if fault.reason.startswith("slow")
                        ]
                        if reasons and broker.node_id not in reported:
                            reported.add(broker.node_id)
                            text = f"the cluster marked node {broker.node_id} as slow: {reasons[0]}"
                            self._recorder.record_violation("judged-slow", text)
                await asyncio.sleep(SLOW_NODES_EVERY_S)

    def _source(self) -> int:
        """Return the node to ask. It stays the same while it has no fault, so that the metadata does not go back."""
        self._sources = sorted(self._sources or self._target.ids, key=lambda node: node in self.faulty)
        return self._sources[0]

    async def _follow_partitions(self) -> None:
        while True:
            source = self._source()
            try:
                layouts = await self._target.admin.layouts(source, self.topic)
            except ClientError:
                layouts = {}
                self._sources.sort(key=source.__eq__)
            for partition, layout in sorted(layouts.items()):
                self.original_replicas.setdefault(partition, layout.replicas)
                known = self.layouts.get(partition)
                if known is None or (layout != known and layout.epoch >= known.epoch):
                    self.layouts[partition] = layout
                    self._recorder.record(PartitionObserved(self._recorder.now(), partition, *layout))
            await asyncio.sleep(PARTITIONS_EVERY_S)

    async def _follow_controller(self) -> None:
        while True:
            # The request fails while the quorum elects a leader; the next round asks again.
            with suppress(ClientError):
                node, term = await self._target.admin.controller(self._source())
                if node >= 0 and term > self._term:
                    self._controller, self._term = node, term
                    self._recorder.record(ControllerObserved(self._recorder.now(), node, term))
            await asyncio.sleep(CONTROLLER_EVERY_S)

    async def nodes_with_role(self, role: str, rng: random.Random) -> tuple[int, ...]:
        """Return one node that has a role now, or the nodes of "all" or a "host". Returns none if no node has it."""
        name, _, number = role.partition(":")
        candidates = self._target.ids
        match name:
            case "all":
                return candidates
            case "host":
                # A host with more nodes is more likely.
                return rng.choice([host for host in self.hosts for _ in host])
            case "node":
                candidates = (int(number),)
            case "controller":
                candidates = (self._controller,)
            case _ if name.endswith("coordinator") or name == "transaction-leader":
                try:
                    candidates = (await self._look_up_role(name, rng),)
                except ClientError:
                    return ()
            case "non-leader":
                leaders = {self._controller, *(layout.leader for layout in self.layouts.values())}
                candidates = tuple(node for node in candidates if node not in leaders)
            case "leader" | "follower":
                layout = self.layouts[int(number)] if number else await self._layout_of_input(rng)
                if layout is None:
                    return ()
                candidates = tuple(node for node in layout.replicas if (node == layout.leader) == (name == "leader"))
        candidates = tuple(node for node in candidates if node in self._target.ids)
        return (rng.choice(candidates),) if candidates else ()

    async def _layout_of_input(self, rng: random.Random) -> PartitionLayout | None:
        try:
            layouts = await self._target.admin.layouts(self._source(), self.input_topic)
        except ClientError:
            return None
        return layouts[rng.choice(sorted(layouts))] if layouts else None

    async def role_to_replace(self, node: int) -> str:
        """Return a role that this node or no node has, such as "the controller"; "" if other nodes have them all."""
        for partition, layout in self.layouts.items():
            if layout.leader in (node, -1):
                return f"the leader of partition {partition}"
        if self._controller == node:
            return "the controller"
        with suppress(ClientError):
            if await self._target.admin.coordinator(self._source(), self.group) != node:
                return ""
        return "the group coordinator"

    async def _look_up_role(self, role: str, rng: random.Random) -> int:
        admin, source = self._target.admin, self._source()
        if role == "coordinator":
            return await admin.coordinator(source, self.group)
        if role == "share-group-coordinator":
            return await admin.coordinator(source, self.share_group)
        if role == "share-coordinator":
            layouts = await admin.layouts(source, SHARE_STATE_TOPIC)
            return layouts[partition_for(rng.choice(self.share_keys), len(layouts))].leader if layouts else -1
        transactional_id, (topic, partition) = rng.choice(list(self.transaction_inputs.items()))
        if role == "transaction-coordinator":
            return await admin.transaction_coordinator(source, transactional_id)
        layout = (await admin.layouts(source, topic)).get(partition)
        return layout.leader if layout else -1

    async def wait_until_healthy(self, timeout_s: float) -> str:
        """Wait until every node reports that all replicas are in sync. Returns "", or what was still wrong."""
        deadline = self._recorder.now() + timeout_s
        while (problem := await self._problem()) and self._recorder.now() < deadline:  # noqa: ASYNC110 - remote state
            await asyncio.sleep(CONTROLLER_EVERY_S)
        return problem

    async def _problem(self) -> str:
        others = *self.transaction_topics, *self.storage_topics, *self.other_topics
        for node in self._target.ids:
            if not self._target.has_joined(node):
                return f"node {node} has not joined the cluster"
            for topic in (self.topic, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC, *others):
                try:
                    layouts = await self._target.admin.layouts(node, topic)
                except ClientError as error:
                    return f"node {node} did not describe its partitions ({error})"
                if topic == self.topic and self.expects_topic and not (layouts and self.layouts):
                    return f"node {node} does not know the topic {topic}"
                for partition, layout in layouts.items():
                    if layout.leader < 0:
                        return f"{topic}-{partition} has no leader"
                    if out_of_sync := set(layout.replicas) - set(layout.isr):
                        return f"node {min(out_of_sync)} is not in sync with {topic}-{partition}"
        return await self._problem_of_other_users()

    async def _problem_of_other_users(self) -> str:
        """Find a partition that has lost replicas since the test began: the next fault could make it unavailable."""
        if not isinstance(self._target, SharedTarget):
            return ""
        try:
            under_replicated = await self._target.under_replicated_partitions()
        except ClientError as error:
            return f"no node described the cluster's partitions ({error})"
        if self._under_replicated_before is None:
            self._under_replicated_before = under_replicated
        new = under_replicated - self._under_replicated_before
        return f"{min(new)} is under-replicated" if new else ""
