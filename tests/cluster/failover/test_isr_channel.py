"""ISR proposals carry the leader's current epoch, and every rejection is returned."""

from types import SimpleNamespace
from uuid import UUID

from ottla.cluster.failover.isr_channel import IsrChannel
from ottla.cluster.replication.isr_proposals import IsrAnswer, RequestedIsr
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import IneligibleReplicaError, Refusal
from ottla.kraft.metadata.replies import AlteredPartition, PartitionsAltered, Reply
from ottla.kraft.metadata.requests import AlterPartition, IsrMember
from ottla.kraft.metadata_cache import MetadataCache
from ottla.simulator.loop import simulate

GOOD, BAD = UUID(int=1), UUID(int=2)


class Controller:
    """Rejects the proposals for the topic BAD."""

    def __init__(self) -> None:
        self.asked: list[AlterPartition] = []

    async def call_once(self, request: object, _timeout_s: float) -> Reply:
        assert isinstance(request, AlterPartition)
        self.asked.append(request)
        refusal = Refusal.of(IneligibleReplicaError("fenced"))
        return PartitionsAltered(
            partitions=tuple(
                AlteredPartition(
                    topic_id=each.topic_id, partition=each.partition, refusal=refusal if each.topic_id == BAD else None
                )
                for each in request.proposals
            )
        )


def test_proposals_and_answers_come_through() -> None:
    """KIP-903: followers have the broker epochs that the leader saw, and the leader has its current one."""
    controller = Controller()
    me = SimpleNamespace(node_id=1, broker_epoch=11)
    channel = IsrChannel(controller, me, MetadataCache())
    members = {1: -1, 2: 22}
    wanted = [RequestedIsr(TopicIdPartition(topic_id, 0), 5, 7, members) for topic_id in (GOOD, BAD)]

    async def ask() -> list[IsrAnswer]:
        return await channel.propose(wanted)

    assert simulate(ask()) == [
        IsrAnswer(TopicIdPartition(GOOD, 0), ErrorCode.NONE),
        IsrAnswer(TopicIdPartition(BAD, 0), ErrorCode.INELIGIBLE_REPLICA),
    ]
    request = controller.asked[0]
    assert (request.node_id, request.broker_epoch) == (1, 11)
    assert request.proposals[0].isr == (IsrMember(1, 11), IsrMember(2, 22))
    assert (request.proposals[0].leader_epoch, request.proposals[0].partition_epoch) == (5, 7)
