"""AdminService's methods for the cluster's metadata, topics and partitions."""

from ottla.cluster.event_loop.yield_budget import collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.errors import of_refusal, to_proto
from ottla.cluster.listeners.grpc.handlers import metadata as grpc_metadata
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import GROUP
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.delete_records import DeleteRecordsForwarder, Finished, RecordsToDelete
from ottla.kraft.metadata import replies, requests
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage
from ottla.v1 import admin_pb2 as pb


class GrpcTopics:
    """Describes the cluster as the clients of one listener reach it, and changes its topics."""

    def __init__(
        self,
        listener: str,
        node_id: int,
        admin: AdminService,
        quorum: QuorumService,
        delete_records: DeleteRecordsForwarder,
        authorizer: Authorizer,
    ) -> None:
        self._authorizer = authorizer
        self._listener = listener
        self._node_id = node_id
        self._admin = admin
        self._quorum = quorum
        self._delete_records = delete_records

    async def DescribeCluster(self, _request: pb.DescribeClusterRequest, _call: Call) -> pb.DescribeClusterResponse:
        """Return the cluster as this node sees it."""
        image = self._admin.image
        return pb.DescribeClusterResponse(
            cluster_id=image.cluster_id,
            controller_id=self._quorum.leader_id(),
            brokers=self._brokers(image),
            metadata_level=image.metadata_level,
            unclean_leader_elections=image.unclean_elections,
            node_id=self._node_id,
            stale=self._admin.advertised_metadata.stale,
        )

    def _brokers(self, image: MetadataImage) -> list[pb.Broker]:
        return grpc_metadata.brokers(image, self._listener, self._admin.advertised_metadata)

    async def GetMetadata(self, request: pb.GetMetadataRequest, call: Call) -> pb.GetMetadataResponse:
        """Return brokers and topics as this node sees them. An unknown topic is only reported as nonexistent if the
        controller does not know it either.
        """
        if request.catch_up:
            await self._admin.change(call.caller, requests.ReadIndex(), call.time_remaining())
        certain = await self._admin.refresh_topics(name for name in request.topics if name)
        image = self._admin.current_image()
        names = dict.fromkeys(request.topics) or sorted(image.topics_by_name)
        topics = [grpc_metadata.topic_or_error(image, name, certain=certain) for name in names if name]
        for topic in topics:
            if not topic.HasField("error"):
                topic.max_message_bytes = self._admin.max_message_bytes(topic.name)
                topic.min_insync_replicas = self._admin.min_insync_replicas(topic.name)
                topic.has_retention = self._admin.has_retention(topic.name)
                found = image.topics_by_name[topic.name]
                topic.original_partitions = found.original_partitions or len(found.partitions)
                topic.uses_object_store = bool(store_url(image)) or found.topic_id in image.remote_logs
        return pb.GetMetadataResponse(
            cluster_id=image.cluster_id,
            controller_id=self._quorum.leader_id(),
            brokers=self._brokers(image),
            topics=topics,
            metadata_offset=image.offset,
            stale=self._admin.advertised_metadata.stale,
        )

    async def CreateTopics(self, request: pb.CreateTopicsRequest, call: Call) -> pb.CreateTopicsResponse:
        """Create topics, each with its own result."""
        change = requests.CreateTopics(
            topics=await collect_in_pieces(map(_new_topic, request.topics)), validate_only=request.validate_only
        )
        reply = await self._admin.change(call.caller, change, call.time_remaining())
        assert isinstance(reply, replies.TopicsCreated), reply
        return pb.CreateTopicsResponse(topics=await map_in_pieces(reply.topics, self._created))

    def _created(self, topic: replies.CreatedTopic) -> pb.CreatedTopic:
        return pb.CreatedTopic(
            name=topic.name,
            topic_id="" if topic.refusal is not None else str(topic.topic_id),
            error=of_refusal(topic.refusal),
            partitions=topic.partitions,
            replication_factor=topic.replication_factor,
            keeps_everything=topic.refusal is None and self._admin.keeps_everything(topic.name),
        )

    async def DeleteTopics(self, request: pb.DeleteTopicsRequest, call: Call) -> pb.DeleteTopicsResponse:
        """Delete topics, each with its own result."""
        change = requests.DeleteTopics(names=tuple(request.names))
        reply = await self._admin.change(call.caller, change, call.time_remaining())
        assert isinstance(reply, replies.TopicsDeleted), reply
        deleted = (pb.DeletedTopic(name=topic.name, error=of_refusal(topic.refusal)) for topic in reply.topics)
        return pb.DeleteTopicsResponse(topics=await collect_in_pieces(deleted))

    async def CreatePartitions(self, request: pb.CreatePartitionsRequest, call: Call) -> pb.CreatePartitionsResponse:
        """Increase a topic's number of partitions."""
        change = requests.CreatePartitions(
            topic=request.topic,
            total_count=request.total_count,
            assignments=await collect_in_pieces(tuple(assignment.broker_ids) for assignment in request.assignments),
            validate_only=request.validate_only,
        )
        await self._admin.change(call.caller, change, call.time_remaining())
        return pb.CreatePartitionsResponse()

    async def DeleteRecords(self, request: pb.DeleteRecordsRequest, call: Call) -> pb.DeleteRecordsResponse:
        """Delete the oldest records of partitions, each at its leader."""
        requested = await collect_in_pieces(
            RecordsToDelete(each.topic, each.partition, each.before_offset) for each in request.partitions
        )
        outcomes = await self._delete_records.delete_all(call.caller, requested)
        results = (
            pb.RecordsDeleted(
                topic=each.topic,
                partition=each.partition,
                error=None if outcome.error is None else to_proto(outcome.error),
                log_start_offset=outcome.log_start_offset,
                freed_bytes=outcome.freed_bytes,
                kept_because="" if outcome.held is None else self._in_words(call, outcome.held),
            )
            for each, outcome in zip(requested, outcomes, strict=True)
        )
        return pb.DeleteRecordsResponse(partitions=await collect_in_pieces(results))

    def _in_words(self, call: Call, held: Finished) -> str:
        is_visible = held.group and self._authorizer.allows(call.caller, "DescribeGroups", GROUP, held.group)
        return held.hold.value.format(group=f"group {held.group!r}" if is_visible else "a group")

    async def ElectLeaders(self, request: pb.ElectLeadersRequest, call: Call) -> pb.ElectLeadersResponse:
        """Elect leaders for partitions, each with its own result."""
        if request.type not in pb.ElectionType.values():
            names = ", ".join(pb.ElectionType.keys())
            error = f"unknown election type {request.type}: this release supports {names}"
            raise InvalidRequestError(error)
        change = requests.ElectLeaders(
            unclean=request.type == pb.ELECTION_TYPE_UNCLEAN,
            partitions=await collect_in_pieces((named.topic, named.partition) for named in request.partitions),
        )
        reply = await self._admin.change(call.caller, change, call.time_remaining())
        assert isinstance(reply, replies.LeadersElected), reply
        return pb.ElectLeadersResponse(partitions=await map_in_pieces(reply.partitions, _elected))

    async def AlterPartitionReassignments(
        self, request: pb.AlterPartitionReassignmentsRequest, call: Call
    ) -> pb.AlterPartitionReassignmentsResponse:
        """Begin or cancel reassignments of partitions, each with its own result."""
        reassignments = (
            requests.Reassignment(topic=move.topic, partition=move.partition, replicas=tuple(move.replicas))
            for move in request.reassignments
        )
        change = requests.AlterPartitionReassignments(reassignments=await collect_in_pieces(reassignments))
        reply = await self._admin.change(call.caller, change, call.time_remaining())
        assert isinstance(reply, replies.ReassignmentsAltered), reply
        return pb.AlterPartitionReassignmentsResponse(partitions=await map_in_pieces(reply.partitions, _reassigned))

    async def ListPartitionReassignments(
        self, _request: pb.ListPartitionReassignmentsRequest, _call: Call
    ) -> pb.ListPartitionReassignmentsResponse:
        """List the partitions with an ongoing reassignment."""
        response = pb.ListPartitionReassignmentsResponse()
        for topic, number, partition in self._admin.image.partitions():
            if partition.reassigning:
                response.reassignments.add(
                    topic=topic.name,
                    partition=number,
                    replicas=partition.replicas,
                    adding_replicas=partition.adding,
                    removing_replicas=partition.removing,
                )
        return response


def _new_topic(topic: pb.NewTopic) -> requests.NewTopic:
    ordered = sorted(topic.assignments, key=lambda assignment: assignment.partition)
    return requests.NewTopic(
        name=topic.name,
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        assignments=tuple(tuple(assignment.broker_ids) for assignment in ordered),
        configs=dict(topic.configs),
    )


def _elected(election: replies.ElectedLeader) -> pb.ElectedLeader:
    return pb.ElectedLeader(
        topic=election.topic,
        partition=election.partition,
        error=of_refusal(election.refusal),
        leader_id=election.leader,
    )


def _reassigned(result: replies.AlteredReassignment) -> pb.AlteredReassignment:
    return pb.AlteredReassignment(topic=result.topic, partition=result.partition, error=of_refusal(result.refusal))
