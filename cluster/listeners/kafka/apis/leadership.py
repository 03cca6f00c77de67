"""Leader elections and reassignments over the Kafka protocol."""

from collections.abc import Iterable, Mapping
from itertools import chain

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces, group_in_pieces
from ottla.cluster.listeners.kafka.request import Client, error_fields
from ottla.cluster.services.admin import AdminService
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.replies import AlteredReassignment, LeadersElected, ReassignmentsAltered
from ottla.kraft.metadata.requests import AlterPartitionReassignments as Alter
from ottla.kraft.metadata.requests import ElectLeaders, Reassignment
from ottla.wire.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)
from ottla.wire.messages.elect_leaders import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)
from ottla.wire.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)

PREFERRED, UNCLEAN = 0, 1


class KafkaLeadership:
    """Passes elections and reassignments to the active controller, whichever broker received them."""

    def __init__(self, admin: AdminService) -> None:
        self._admin = admin

    async def elect(self, client: Client, request: ElectLeadersRequest) -> ElectLeadersResponse:
        """Answer ElectLeaders (KIP-460). For a request without partitions, only those that needed an election are
        returned.
        """
        if request.election_type not in (PREFERRED, UNCLEAN):
            return ElectLeadersResponse(error_code=ErrorCode.INVALID_REQUEST)
        named = request.topic_partitions
        change = ElectLeaders(
            unclean=request.election_type == UNCLEAN,
            partitions=await collect_in_pieces(
                (topic.topic, number) for topic in named or () for number in topic.partitions
            ),
        )
        if named is not None and not change.partitions:
            return ElectLeadersResponse()
        try:
            reply = await self._admin.change(client.caller, change, request.timeout_ms / 1000)
        except OttlaError as error:
            return ElectLeadersResponse(error_code=error.code)
        assert isinstance(reply, LeadersElected), reply
        topics = await group_in_pieces(
            (election.topic, PartitionResult(partition_id=election.partition, **error_fields(election.refusal)))
            for election in reply.partitions
        )
        return ElectLeadersResponse(
            replica_election_results=await collect_in_pieces(
                ReplicaElectionResult(topic=topic, partition_result=tuple(results)) for topic, results in topics.items()
            )
        )

    async def reassign(
        self, client: Client, request: AlterPartitionReassignmentsRequest
    ) -> AlterPartitionReassignmentsResponse:
        """Answer AlterPartitionReassignments (KIP-455); null replicas cancel a reassignment."""
        accepted: list[Reassignment] = []
        refused: list[AlteredReassignment] = []
        yield_budget = YieldBudget()
        for topic in request.topics:
            for partition in topic.partitions:
                await yield_budget.pause()
                index, replicas = partition.partition_index, partition.replicas
                refusal = self._check_replicas(topic.name, index, replicas, request.allow_replication_factor_change)
                if refusal is None:
                    accepted.append(Reassignment(topic=topic.name, partition=index, replicas=replicas or ()))
                else:
                    refused.append(AlteredReassignment(topic=topic.name, partition=index, refusal=refusal))
        change = Alter(reassignments=tuple(accepted))
        try:
            reply = await self._admin.change(client.caller, change, request.timeout_ms / 1000)
        except OttlaError as error:
            return AlterPartitionReassignmentsResponse(error_code=error.code, error_message=str(error))
        assert isinstance(reply, ReassignmentsAltered), reply
        topics: dict[str, list[ReassignablePartitionResponse]] = {}
        for result in chain(reply.partitions, refused):
            await yield_budget.pause()
            topics.setdefault(result.topic, []).append(
                ReassignablePartitionResponse(partition_index=result.partition, **error_fields(result.refusal))
            )
        return AlterPartitionReassignmentsResponse(
            allow_replication_factor_change=request.allow_replication_factor_change,
            responses=await collect_in_pieces(
                ReassignableTopicResponse(name=name, partitions=tuple(partitions))
                for name, partitions in topics.items()
            ),
        )

    def _check_replicas(
        self, topic: str, index: int, replicas: tuple[int, ...] | None, may_resize: bool
    ) -> Refusal | None:
        """Check rules that only the Kafka protocol has (KIP-860). For the controller, no replicas mean to cancel."""
        if replicas == ():
            message = f"the new replicas of {topic}-{index} are empty; send null to cancel a reassignment"
            return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, message)
        known = self._admin.image.topic(topic)
        if may_resize or replicas is None or known is None or index not in known.partitions:
            return None
        count = len(known.partitions[index].target_replicas)
        if len(replicas) == count:
            return None
        message = (
            f"{topic}-{index} has {counted(count, 'replica')}, not {len(replicas)}, and the request forbids a change"
        )
        return Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, message)

    async def list_reassignments(
        self, _client: Client, request: ListPartitionReassignmentsRequest
    ) -> ListPartitionReassignmentsResponse:
        """Answer ListPartitionReassignments for all topics or for those in the request."""
        named: Mapping[str, Iterable[int]] | None = None
        if request.topics is not None:
            named = {entry.name: entry.partition_indexes for entry in request.topics}
        topics: dict[str, list[OngoingPartitionReassignment]] = {}
        for topic, number, partition in self._admin.image.partitions():
            if not partition.reassigning or (named is not None and number not in named.get(topic.name, ())):
                continue
            topics.setdefault(topic.name, []).append(
                OngoingPartitionReassignment(
                    partition_index=number,
                    replicas=partition.replicas,
                    adding_replicas=partition.adding,
                    removing_replicas=partition.removing,
                )
            )
        return ListPartitionReassignmentsResponse(
            topics=tuple(
                OngoingTopicReassignment(name=name, partitions=tuple(partitions)) for name, partitions in topics.items()
            )
        )
