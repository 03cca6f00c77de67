"""Sends ISR proposals to the active controller."""

from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.replication.isr_proposals import IsrAnswer, RequestedIsr
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.errors import ErrorCode
from ottla.kraft.metadata import requests
from ottla.kraft.metadata.replies import PartitionsAltered
from ottla.kraft.metadata_cache import Metadata

TIMEOUT_S = 2.0


class IsrChannel:
    """Proposes ISR changes to the controller and predicts which replicas it would refuse."""

    def __init__(self, controller: ControllerClient, incarnation: Incarnation, metadata: Metadata) -> None:
        self._controller = controller
        self._incarnation = incarnation
        self._metadata = metadata

    def eligible(self, node_id: int, broker_epoch: int) -> bool:
        """Return whether the newest image lists this broker epoch as eligible for an ISR."""
        broker = self._metadata.image.brokers.get(node_id)
        return broker is not None and broker.eligible and broker.broker_epoch == broker_epoch

    async def propose(self, proposals: list[RequestedIsr]) -> list[IsrAnswer]:
        """Send the proposals to the controller in one request and return its answers."""
        request = requests.AlterPartition(
            node_id=self._incarnation.node_id,
            broker_epoch=self._incarnation.broker_epoch,
            proposals=tuple(self._to_request(proposal) for proposal in proposals),
        )
        reply = await self._controller.call_once(request, TIMEOUT_S)
        assert isinstance(reply, PartitionsAltered), reply
        return [
            IsrAnswer(
                TopicIdPartition(partition.topic_id, partition.partition),
                ErrorCode(partition.refusal.code) if partition.refusal else ErrorCode.NONE,
            )
            for partition in reply.partitions
        ]

    def _to_request(self, proposal: RequestedIsr) -> requests.IsrProposal:
        own = self._incarnation
        return requests.IsrProposal(
            topic_id=proposal.identity.topic_id,
            partition=proposal.identity.partition,
            leader_epoch=proposal.leader_epoch,
            partition_epoch=proposal.partition_epoch,
            isr=tuple(
                requests.IsrMember(member, own.broker_epoch if member == own.node_id else epoch)
                for member, epoch in proposal.members.items()
            ),
            log_lost=proposal.log_lost,
        )
