"""Moves the replicas and the leaders of a topic."""

from typing import Annotated

from msgspec import Meta, Struct

from ottla.client.admin import Admin
from ottla.client.maintenance.reassignment_plan import plan_moves
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import PARTITIONS_MAX, ChangeResult, Int32, NamedTopic
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import admin_pb2

REPLICAS_MAX = 1000


class ReassignmentGoal(NamedTopic, frozen=True):
    """Either the number of replicas that each partition shall have, or a node that shall have none."""

    replication_factor: Annotated[int, Meta(ge=1, le=REPLICAS_MAX)] | None = None
    move_off: Int32 | None = None


class PartitionMove(Struct, frozen=True):
    """The new replicas of a partition, with the preferred leader first."""

    partition: Int32
    replicas: Annotated[list[Int32], Meta(min_length=1, max_length=REPLICAS_MAX)]


class PartitionMoves(NamedTopic, frozen=True):
    """A plan for a topic. It has only the partitions that change."""

    moves: Annotated[list[PartitionMove], Meta(max_length=PARTITIONS_MAX)]


class ReplicaOperations:
    """The operations that reassign partitions and elect leaders. `GET /topics/{topic}` shows their progress."""

    def __init__(self, bootstrap: BootstrapOrConfig) -> None:
        self._bootstrap = bootstrap

    @route("GET", "/topics/{topic}/reassignment-plan")
    async def plan_reassignment(self, _caller: Caller, request: ReassignmentGoal) -> PartitionMoves:
        """Return the moves that reach a goal, without starting them."""
        if (request.replication_factor is None) == (request.move_off is None):
            raise InvalidRequestError(
                f"a plan for {request.topic} needs exactly one of replication_factor and move_off"
            )
        leaving = [] if request.move_off is None else [request.move_off]
        async with Admin(self._bootstrap) as admin:
            moves = await plan_moves(admin, request.topic, leaving, request.replication_factor)
        return PartitionMoves(
            request.topic, [PartitionMove(topic_partition[1], replicas) for topic_partition, replicas in moves.items()]
        )

    @route("POST", "/topics/{topic}/reassignments")
    async def start_reassignment(self, _caller: Caller, request: PartitionMoves) -> ChangeResult:
        """Start to move partitions. New replicas join the ISR before the old ones are removed."""
        moves = {(request.topic, move.partition): move.replicas for move in request.moves}
        async with Admin(self._bootstrap) as admin:
            return _result(await admin.reassign_many(moves))

    @route("DELETE", "/topics/{topic}/reassignments")
    async def cancel_reassignment(self, _caller: Caller, request: NamedTopic) -> ChangeResult:
        """Cancel all ongoing moves of a topic. Completed moves stay."""
        async with Admin(self._bootstrap) as admin:
            (topic,) = await admin.topics([request.topic])
            moving = [
                partition.partition
                for partition in topic.partitions
                if partition.adding_replicas or partition.removing_replicas
            ]
            return _result(await admin.reassign_many({(topic.name, partition): [] for partition in moving}))

    @route("POST", "/topics/{topic}/elect-leaders")
    async def elect_preferred_leaders(self, _caller: Caller, request: NamedTopic) -> ChangeResult:
        """Make the first replica of each partition its leader, if it is in sync."""
        async with Admin(self._bootstrap) as admin:
            (topic,) = await admin.topics([request.topic])
            elections = await admin.elect_leaders([(topic.name, partition.partition) for partition in topic.partitions])
        return _result(
            [election for election in elections if int(election.error.code) != ErrorCode.ELECTION_NOT_NEEDED]
        )


def _result(responses: list[admin_pb2.AlteredReassignment] | list[admin_pb2.ElectedLeader]) -> ChangeResult:
    refused = [response.error.message for response in responses if response.error.message]
    return ChangeResult(len(responses) - len(refused), refused)
