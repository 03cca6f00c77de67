"""A metadata controller with its image and log, for tests. Each step is encoded, decoded, applied and checked."""

import random
from collections.abc import Collection, Mapping
from math import inf
from typing import Any
from uuid import UUID

import msgspec

from ottla.kraft.metadata import records, replies, requests
from ottla.kraft.metadata.controller import Controller
from ottla.kraft.metadata.degradation import HEALTHY
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, PartitionRegistration
from ottla.kraft.metadata.log_comparison import Logs, find_wait, leaderless_partitions
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL, MIN_METADATA_LEVEL, BrokerEndpoint, Record
from ottla.kraft.metadata.replies import Reply
from ottla.kraft.metadata.requests import (
    AlterConfigs,
    AlterPartition,
    Bootstrap,
    BrokerHeartbeat,
    ConfigChange,
    CreateTopics,
    FenceBroker,
    IsrMember,
    IsrProposal,
    NewTopic,
    RegisterBrokerRequest,
    Request,
    SettleBroker,
    UnregisterBrokerRequest,
)
from tests.kraft.metadata.invariants import check_step

# The ids of all brokers that a lab can have.
EVERYBODY = tuple(range(1, 100))


class Lab:
    """A new cluster in which brokers 1 to n are registered and unfenced."""

    def __init__(
        self,
        brokers: int = 3,
        *,
        seed: int = 1,
        static: Mapping[str, str] | None = None,
        racks: Mapping[int, str] | None = None,
        hosts: str = "",
        level: int = LATEST_METADATA_LEVEL,
    ) -> None:
        self.hosts = dict(enumerate(hosts, start=1))
        """The host of each broker: one letter of the argument."""
        self.rng = random.Random(seed)
        self.controller = Controller(random.Random(seed + 1), static or {}, random.Random(seed + 2))
        self.image: MetadataImage = EMPTY_IMAGE
        self.health = HEALTHY
        self.log: list[list[Record]] = []
        self.unsettled: Collection[int] = ()
        """Fenced brokers that may still be in some ISRs."""
        self.call(Bootstrap(metadata_level=level), replies.Done)
        for node_id in range(1, brokers + 1):
            self.start(node_id, rack=(racks or {}).get(node_id, ""))

    # Requests

    def call[ReplyT: Reply](
        self, request: Request, kind: type[ReplyT], brokers_applied: int = 2**60, voters: Collection[int] = ()
    ) -> ReplyT:
        """Send a request to the controller and commit its records at once."""
        request = _over_the_wire(request)
        if isinstance(request, requests.ElectLeaders) and request.unclean and not request.compared:
            request = msgspec.structs.replace(request, compared=self._compare_all())
        result = self.controller.handle(
            self.image,
            request,
            next_offset=len(self.log),
            brokers_applied=brokers_applied,
            voters=voters,
            health=self.health,
        )
        if result.records:
            self.commit(result.records)
        reply = msgspec.msgpack.decode(msgspec.msgpack.encode(result.reply), type=replies.Reply)
        assert isinstance(reply, kind), reply
        return reply

    def commit(self, batch: list[Record]) -> None:
        """Append records to the log, apply them and check the step."""
        assert records.decode(records.encode(batch)) == batch
        delta = MetadataDelta(self.image)
        delta.replay_all(batch)
        new = delta.apply(len(self.log), 1)
        self.log.append(batch)
        check_step(self.image, new, batch, self.unsettled)
        self.image = new

    # Brokers

    def register(
        self,
        node_id: int,
        *,
        rack: str = "",
        directory_id: UUID | None = None,
        clean_shutdown: bool = True,
        incarnation: UUID | None = None,
        max_metadata_level: int = LATEST_METADATA_LEVEL,
        lost_logs: tuple[requests.LostLog, ...] = (),
        unreadable_logs: tuple[str, ...] = (),
    ) -> int:
        """Register a new process of a broker. Returns its broker epoch."""
        return self.call(
            RegisterBrokerRequest(
                node_id=node_id,
                cluster_id="",
                incarnation=incarnation or UUID(int=self.rng.getrandbits(128)),
                listeners={
                    "GRPC": BrokerEndpoint("host", 9000 + node_id),
                    "PEER": BrokerEndpoint("host", 9100 + node_id),
                },
                rack=rack,
                host=self.hosts.get(node_id, ""),
                directory_id=directory_id or UUID(int=node_id),
                clean_shutdown=clean_shutdown,
                min_metadata_level=min(MIN_METADATA_LEVEL, self.image.metadata_level),
                max_metadata_level=max_metadata_level,
                lost_logs=lost_logs,
                unreadable_logs=unreadable_logs,
            ),
            replies.BrokerRegistered,
        ).broker_epoch

    def replace_disk(self, node_id: int) -> None:
        """Restart a dead broker with an empty disk, and unfence it."""
        self.register(node_id, directory_id=UUID(int=self.rng.getrandbits(128)))
        self.heartbeat(node_id)

    def heartbeat(self, node_id: int, *, brokers_applied: int = 2**60, **wants: Any) -> replies.HeartbeatReply:
        """Send a heartbeat of a broker that has applied the whole log."""
        return self.call(
            BrokerHeartbeat(node_id=node_id, broker_epoch=self.epoch(node_id), metadata_offset=len(self.log), **wants),
            replies.HeartbeatReply,
            brokers_applied=brokers_applied,
        )

    def start(self, node_id: int, *, rack: str = "") -> int:
        """Register and unfence a broker. Returns its broker epoch."""
        epoch = self.register(node_id, rack=rack)
        assert not self.heartbeat(node_id).fenced
        return epoch

    def fence(self, *node_ids: int) -> None:
        """Fence these brokers, one after the other."""
        for node_id in node_ids:
            request = FenceBroker(node_id=node_id, broker_epoch=self.epoch(node_id))
            self.call(request, replies.LeadersRebalanced)

    def settle(self, node_id: int) -> list[int]:
        """Complete the changes after a broker was fenced or unfenced. Returns the number of partitions in each step."""
        told = []
        while True:
            reply = self.call(SettleBroker(node_id=node_id), replies.LeadersRebalanced)
            told.append(reply.moved)
            if not reply.more:
                return told

    def unregister(self, node_id: int) -> None:
        """Fence and unregister a broker."""
        self.fence(node_id)
        self.call(UnregisterBrokerRequest(node_id=node_id), replies.Done)

    def epoch(self, node_id: int) -> int:
        """Return a broker's current epoch."""
        return self.image.brokers[node_id].broker_epoch

    # Topics

    def create(self, name: str, *assignments: tuple[int, ...], configs: Mapping[str, str] | None = None) -> UUID:
        """Create a topic with these replicas. Returns its id."""
        reply = self.call(
            CreateTopics(topics=(NewTopic(name=name, assignments=assignments, configs=configs or {}),)),
            replies.TopicsCreated,
        )
        assert reply.topics[0].refusal is None, reply
        return reply.topics[0].topic_id

    def partition(self, topic: str, number: int = 0) -> PartitionRegistration:
        """Return the current state of a partition."""
        found = self.image.partition(topic, number)
        assert found is not None
        return found

    def propose_isr(self, topic: str, isr: tuple[int, ...], **override: int) -> replies.AlteredPartition:
        """Propose an ISR as the leader of partition 0. override: values that differ from the current state."""
        partition = self.partition(topic)
        leader = override.get("leader", partition.leader)
        found = self.image.topic(topic)
        assert found is not None
        proposal = IsrProposal(
            topic_id=found.topic_id,
            partition=0,
            leader_epoch=override.get("leader_epoch", partition.leader_epoch),
            partition_epoch=override.get("partition_epoch", partition.partition_epoch),
            isr=tuple(
                IsrMember(member, override.get("member_epoch", self.epoch(member)))
                if member in self.image.brokers
                else IsrMember(member, 0)
                for member in isr
            ),
            log_lost=bool(override.get("log_lost")),
        )
        reply = self.call(
            AlterPartition(node_id=leader, broker_epoch=self.epoch(leader), proposals=(proposal,)),
            replies.PartitionsAltered,
        )
        return reply.partitions[0]

    def compared_logs(self, topic: str, logs: Logs, number: int = 0) -> requests.ComparedLogs:
        """Return these answers of a partition's replicas, as of now."""
        topic_id, epoch = self.image.topics_by_name[topic].topic_id, self.partition(topic, number).partition_epoch
        return requests.ComparedLogs(topic_id, number, epoch, logs, {node_id: self.epoch(node_id) for node_id in logs})

    def equal_logs(self, topic: str, number: int = 0) -> Logs:
        """Return the same log for each live replica of a partition."""
        live = {node_id for node_id, broker in self.image.brokers.items() if broker.eligible}
        log = requests.ReplicaLog(requests.LogEnd(0, 5))
        return {replica: log for replica in self.partition(topic, number).replicas if replica in live}

    def _compare_all(self) -> tuple[requests.ComparedLogs, ...]:
        return tuple(
            self.compared_logs(partition.topic, self.equal_logs(partition.topic, partition.number), partition.number)
            for partition in leaderless_partitions(self.image, {})
        )

    def compare_logs(self, topic: str, logs: Logs) -> PartitionRegistration:
        """Elect one of these replicas of partition 0 by their logs, without a wait. Returns its new state."""
        self.call(requests.RecoverPartitions(partitions=(self.compared_logs(topic, logs),)), replies.LeadersElected)
        return self.partition(topic)

    def compare_equal_logs(self, topic: str) -> PartitionRegistration:
        """Do for partition 0 what the controller does when its live replicas have equal logs and all waits are over."""
        logs = self.equal_logs(topic)
        for partition in leaderless_partitions(self.image, {}):
            if (partition.topic, partition.number) == (topic, 0) and not find_wait(partition, logs, (), inf, 0):
                self.compare_logs(topic, logs)
        return self.partition(topic)

    def elect_uncleanly(self, topic: str, logs: Logs) -> replies.ElectedLeader:
        """Request an unclean election of partition 0. `call` lets all live replicas report the same log instead."""
        request = requests.ElectLeaders(unclean=True, compared=(self.compared_logs(topic, logs),))
        return self.call(request, replies.LeadersElected).partitions[0]

    def configure(
        self, resource: records.ConfigResource, values: Mapping[str, str] | None = None, unset: tuple[str, ...] = ()
    ) -> replies.AlteredConfig:
        """Set and unset configuration values."""
        change = ConfigChange(resource=resource, set=values or {}, unset=unset)
        return self.call(AlterConfigs(changes=(change,)), replies.ConfigsAltered).changes[0]


def _over_the_wire(request: Request) -> Request:
    if isinstance(request, requests.InternalRequest):
        return request
    decoded = msgspec.msgpack.decode(msgspec.msgpack.encode(request), type=requests.ControllerRequest)
    assert decoded == request
    return decoded
