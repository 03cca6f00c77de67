"""Topics and groups of an external cluster."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from ottla.client.errors import BrokerError, NoBrokerError
from ottla.client.group_description import GroupDescription
from ottla.client.group_diagnosis import diagnose
from ottla.client.json_records import JsonRecord
from ottla.client.kafka.admin import KafkaAdmin
from ottla.client.kafka.errors import retry_while_unavailable
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.test_cluster.outside.groups import describe_group
from ottla.test_cluster.outside.nodes import partition_states
from ottla.test_cluster.outside.partitions import Partitions
from ottla.test_cluster.topics import DIAGNOSIS_S
from ottla.test_cluster.waiting import ConditionWait

PROPAGATION_TIMEOUT_S = 10.0


class OutsideTopics:
    """A TopicClient that uses the Kafka protocol. It deletes the topics that it created at the end."""

    def __init__(self, admin: KafkaAdmin) -> None:
        """Take over a client that knows the addresses of the brokers."""
        self._admin = admin
        self._partitions = Partitions(admin)
        self._created: set[str] = set()

    async def close(self) -> None:
        """Delete the topics that were created here."""
        # If the cluster has been stopped meanwhile, there is nothing left to delete.
        with suppress(NoBrokerError):
            for topic in sorted(self._created):
                # The program may have deleted it, or may lack the right to.
                with suppress(BrokerError):
                    await self._admin.delete_topic(await self._controller(), topic)
        self._admin.close()
        await self._partitions.close()

    async def _controller(self) -> int:
        return (await self._admin.refresh_metadata([])).controller_id

    async def create_topic(self, name: str, partitions: int, replicas: int, configs: Mapping[str, str]) -> None:
        """Create a topic, and wait until every broker knows it and its leaders."""

        async def attempt() -> None:
            await self._admin.create_topic(await self._controller(), name, partitions, replicas, configs)

        await retry_while_unavailable(attempt)
        self._created.add(name)
        waiting = ConditionWait(f"every broker knows topic {name}", PROPAGATION_TIMEOUT_S)
        while not waiting.over:
            waiting.record_obstacle(await self._stale_broker(name))
            await asyncio.sleep(0 if waiting.over else waiting.pause_s)

    async def _stale_broker(self, topic: str) -> str:
        """Name a broker that does not know a topic or its leaders yet, and would refuse requests for it."""
        for broker in (await self._admin.refresh_metadata([])).brokers:
            known = partition_states(await self._admin.metadata(broker.node_id, [topic]))
            if not known or any(state.leader < 0 for state in known.values()):
                return f"broker {broker.node_id} does not"
        return ""

    async def send(self, records: Sequence[JsonRecord]) -> None:
        """Send records, and wait until all in-sync replicas have them."""
        await self._partitions.send(records)

    async def read(self, topic: str, count: int | None, timeout_s: float) -> list[ConsumerRecord]:
        """Return the first `count` records of a topic, or all current ones for None."""
        return await self._partitions.read(topic, count, timeout_s)

    async def group(self, group_id: str) -> GroupDescription | None:
        """Describe a group. Returns None when it does not exist."""
        return await retry_while_unavailable(lambda: describe_group(self._admin, group_id))

    async def diagnosis(
        self,
        named: Collection[str],
        prefix: str,  # noqa: ARG002  # An external cluster may have thousands of other groups.
    ) -> dict[str, list[str]]:
        """Describe the named groups only."""
        async with asyncio.timeout(DIAGNOSIS_S):
            facts = [await self.group(group_id) for group_id in sorted(named)]
        return {group_id.group_id: diagnose(group_id) for group_id in facts if group_id is not None}

    async def move_leader(self, topic_partition: TopicPartition, node: int, replicas: Collection[int]) -> None:
        """Make a replica the preferred leader and elect it."""
        controller, order = await self._controller(), (node, *(replica for replica in replicas if replica != node))
        await self._admin.reassign(controller, *topic_partition, order)
        await self._admin.elect_preferred_leader(controller, *topic_partition)
