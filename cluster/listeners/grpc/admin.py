"""AdminService of ottla.v1: translates between protobuf and the services, which contain the logic."""

from collections.abc import Callable
from itertools import islice

from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.listeners.grpc import metadata as grpc_metadata
from ottla.cluster.listeners.grpc.backups import BackupServices, GrpcBackups
from ottla.cluster.listeners.grpc.configs import Context
from ottla.cluster.listeners.grpc.errors import abort, of_refusal, or_abort, to_proto
from ottla.cluster.listeners.grpc.transaction_admin import TransactionServices
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.repair.repairs import DamageReport
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.services.acls import AclService
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.client_quotas import ClientQuotaService
from ottla.cluster.services.delete_records import DeleteRecordsService
from ottla.cluster.services.log_dirs import LogDirService, offset_lag
from ottla.cluster.services.scram_users import ScramUserService
from ottla.errors import OttlaError
from ottla.kraft.metadata import replies, requests
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage
from ottla.storage.stray_logs import StrayLog
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import common_pb2

DAMAGED_RANGES_MAX = 1000


class GrpcAdmin(GrpcBackups):
    """Serves AdminService on one listener."""

    def __init__(
        self,
        listener: str,
        node_id: int,
        admin: AdminService,
        quorum: QuorumService,
        delete_records: DeleteRecordsService,
        quotas: ClientQuotaService,
        log_dir: LogDirService,
        acls: AclService,
        users: ScramUserService,
        transactions: TransactionServices,
        backups: BackupServices,
        reached_share_limits: Callable[[], list[str]],
    ) -> None:
        super().__init__(listener, admin, quotas, acls, users)
        self._transactions = transactions
        self._backups = backups
        self._reached_share_limits = reached_share_limits
        self._log_dir = log_dir
        self._node_id = node_id
        self._quorum = quorum
        self._delete_records = delete_records

    async def DescribeCluster(
        self, _request: pb.DescribeClusterRequest, _context: Context
    ) -> pb.DescribeClusterResponse:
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

    async def GetMetadata(self, request: pb.GetMetadataRequest, context: Context) -> pb.GetMetadataResponse:
        """Return brokers and topics as this node sees them. An unknown topic is only reported as nonexistent if the
        controller does not know it either.
        """
        if request.catch_up:
            await self._change(requests.ReadIndex(), replies.Done, context)
        certain = await self._admin.refresh_topics(name for name in request.topics if name)
        try:
            image = self._admin.current_image()
        except OttlaError as error:
            await abort(context, error)
        names = dict.fromkeys(request.topics) or sorted(image.topics_by_name)
        topics = grpc_metadata.topics(image, [name for name in names if name], certain=certain)
        for topic in topics:
            if not topic.HasField("error"):
                topic.max_message_bytes = self._admin.max_message_bytes(topic.name)
                topic_id = image.topics_by_name[topic.name].topic_id
                topic.uses_object_store = bool(store_url(image)) or topic_id in image.remote_logs
        return pb.GetMetadataResponse(
            cluster_id=image.cluster_id,
            controller_id=self._quorum.leader_id(),
            brokers=self._brokers(image),
            topics=topics,
            metadata_offset=image.offset,
            stale=self._admin.advertised_metadata.stale,
        )

    async def CreateTopics(self, request: pb.CreateTopicsRequest, context: Context) -> pb.CreateTopicsResponse:
        """Create topics, each with its own result."""
        change = requests.CreateTopics(
            topics=tuple(await map_in_pieces(request.topics, _new_topic)), validate_only=request.validate_only
        )
        reply = await self._change(change, replies.TopicsCreated, context)
        return pb.CreateTopicsResponse(topics=await map_in_pieces(reply.topics, _created))

    async def DeleteTopics(self, request: pb.DeleteTopicsRequest, context: Context) -> pb.DeleteTopicsResponse:
        """Delete topics, each with its own result."""
        change = requests.DeleteTopics(names=tuple(request.names))
        reply = await self._change(change, replies.TopicsDeleted, context)
        return pb.DeleteTopicsResponse(topics=await map_in_pieces(reply.topics, _deleted))

    async def CreatePartitions(
        self, request: pb.CreatePartitionsRequest, context: Context
    ) -> pb.CreatePartitionsResponse:
        """Increase a topic's number of partitions."""
        change = requests.CreatePartitions(
            topic=request.topic,
            total_count=request.total_count,
            assignments=tuple(await map_in_pieces(request.assignments, _assigned)),
            validate_only=request.validate_only,
        )
        await self._change(change, replies.Done, context)
        return pb.CreatePartitionsResponse()

    async def DeleteRecords(self, request: pb.DeleteRecordsRequest, context: Context) -> pb.DeleteRecordsResponse:
        """Delete the oldest records of partitions that this node leads."""
        response = pb.DeleteRecordsResponse()
        caller = self._caller(context)
        yield_budget = YieldBudget()
        for partition in request.partitions:
            await yield_budget.pause()
            outcome = await self._delete_records.delete(
                caller, partition.topic, partition.partition, partition.before_offset
            )
            response.partitions.add(
                topic=partition.topic,
                partition=partition.partition,
                error=None if outcome.error is None else to_proto(outcome.error),
                log_start_offset=outcome.log_start_offset,
            )
        return response

    async def ElectLeaders(self, request: pb.ElectLeadersRequest, context: Context) -> pb.ElectLeadersResponse:
        """Elect leaders for partitions, each with its own result."""
        if request.type not in pb.ElectionType.values():
            names = ", ".join(pb.ElectionType.keys())
            error = f"unknown election type {request.type}: this release supports {names}"
            await abort(context, InvalidRequestError(error))
        change = requests.ElectLeaders(
            unclean=request.type == pb.ELECTION_TYPE_UNCLEAN,
            partitions=tuple(await map_in_pieces(request.partitions, _topic_partition)),
        )
        reply = await self._change(change, replies.LeadersElected, context)
        return pb.ElectLeadersResponse(partitions=await map_in_pieces(reply.partitions, _elected))

    async def AlterPartitionReassignments(
        self, request: pb.AlterPartitionReassignmentsRequest, context: Context
    ) -> pb.AlterPartitionReassignmentsResponse:
        """Begin or cancel reassignments of partitions, each with its own result."""
        change = requests.AlterPartitionReassignments(
            reassignments=tuple(await map_in_pieces(request.reassignments, _reassignment))
        )
        reply = await self._change(change, replies.ReassignmentsAltered, context)
        return pb.AlterPartitionReassignmentsResponse(partitions=await map_in_pieces(reply.partitions, _reassigned))

    async def ListPartitionReassignments(
        self, _request: pb.ListPartitionReassignmentsRequest, _context: Context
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

    async def DescribeLogDirs(self, request: pb.DescribeLogDirsRequest, context: Context) -> pb.DescribeLogDirsResponse:
        """Describe this node's data directory with its replicas and stray logs."""
        replicas = self._log_dir.replicas(frozenset(request.topics) or None)
        may_see_stores = self._may_see_stores(context)

        def describe(partition: Partition) -> pb.ReplicaLog:
            obstacle = self._backups.storage.obstacle(partition)
            return _replica_log(partition, obstacle if may_see_stores else obstacle.partition(":")[0])

        return pb.DescribeLogDirsResponse(
            node_id=self._node_id,
            log_dir=self._log_dir.path,
            total_bytes=self._log_dir.total_bytes,
            usable_bytes=self._log_dir.usable_bytes,
            replicas=await map_in_pieces(replicas, describe),
            stray_logs=await map_in_pieces(await self._log_dir.stray_logs(), _stray_log),
            damaged_ranges=map(_damaged_range, islice(self._log_dir.damage_reports(), DAMAGED_RANGES_MAX)),
            unreadable_logs=self._log_dir.repairs.unreadable_logs().values(),
            reached_share_limits=self._reached_share_limits(),
        )

    async def Scrub(self, request: pb.ScrubRequest, _context: Context) -> pb.ScrubResponse:
        """Start a scrub of this node's logs, or describe it."""
        scrub = self._log_dir.scrub
        if request.start:
            scrub.start_now()
        return pb.ScrubResponse(
            running=scrub.is_running,
            read_bytes=scrub.read_bytes,
            remaining_bytes=scrub.remaining_bytes,
            skipped_logs=scrub.position.skipped_logs,
        )

    async def AcceptLoss(self, request: pb.AcceptLossRequest, context: Context) -> pb.AcceptLossResponse:
        """Give up damaged records of which no replica has an intact copy."""
        offsets = range(request.first_offset, request.last_offset + 1)
        await or_abort(
            self._log_dir.accept_loss(self._caller(context), request.topic, request.partition, offsets), context
        )
        return pb.AcceptLossResponse()

    async def ReadStrayLog(self, request: pb.ReadStrayLogRequest, context: Context) -> pb.ReadStrayLogResponse:
        """Return record batches of a stray log."""
        reading = self._log_dir.read_stray_log(request.folder, request.offset)
        return pb.ReadStrayLogResponse(batches=await or_abort(reading, context))

    async def DeleteStrayLog(self, request: pb.DeleteStrayLogRequest, context: Context) -> pb.DeleteStrayLogResponse:
        """Delete a stray log with its records."""
        await or_abort(self._log_dir.delete_stray_log(self._caller(context), request.folder), context)
        return pb.DeleteStrayLogResponse()

    async def UnregisterBroker(
        self, request: pb.UnregisterBrokerRequest, context: Context
    ) -> pb.UnregisterBrokerResponse:
        """Remove a broker from the cluster's metadata."""
        change = requests.UnregisterBrokerRequest(node_id=request.node_id)
        await self._change(change, replies.Done, context)
        return pb.UnregisterBrokerResponse()

    async def DescribeQuorum(self, _request: pb.DescribeQuorumRequest, context: Context) -> pb.DescribeQuorumResponse:
        """Return the quorum's state from its leader, or from this node if there is no leader."""
        quorum = await or_abort(self._quorum.describe(), context)
        return pb.DescribeQuorumResponse(
            leader_id=quorum.leader_id,
            term=quorum.term,
            commit_index=quorum.commit_index,
            applied_index=quorum.applied_index,
            log_start_index=quorum.log_start_index,
            log_end_index=quorum.log_end_index,
            snapshot_index=quorum.snapshot_index,
            node_id=quorum.node_id,
            replicas=[
                pb.QuorumReplica(
                    node_id=replica.node_id,
                    match_index=replica.match_index,
                    lag=replica.lag,
                    last_contact_ms=replica.last_contact_ms,
                    voter=replica.voter,
                    host=replica.address.rpartition(":")[0],
                    port=int(replica.address.rpartition(":")[2]),
                )
                for replica in quorum.replicas
            ],
        )

    async def AddVoter(self, request: pb.AddVoterRequest, context: Context) -> pb.AddVoterResponse:
        """Add a node to the quorum's voters."""
        await or_abort(self._quorum.add(request.node_id), context)
        return pb.AddVoterResponse()

    async def RemoveVoter(self, request: pb.RemoveVoterRequest, context: Context) -> pb.RemoveVoterResponse:
        """Remove a node from the quorum's voters."""
        await or_abort(self._quorum.remove(request.node_id), context)
        return pb.RemoveVoterResponse()

    async def TransferLeadership(
        self, request: pb.TransferLeadershipRequest, context: Context
    ) -> pb.TransferLeadershipResponse:
        """Transfer the quorum's leadership to another voter."""
        leader = await or_abort(self._quorum.transfer(request.node_id), context)
        return pb.TransferLeadershipResponse(leader_id=leader)

    async def CheckSafeToStop(self, request: pb.CheckSafeToStopRequest, context: Context) -> pb.CheckSafeToStopResponse:
        """Return what a node would wait for before it stops."""
        reply = await self._change(requests.CheckSafeToStop(node_id=request.node_id), replies.StopChecked, context)
        return pb.CheckSafeToStopResponse(obstacle=reply.obstacle)

    async def UpdateMetadataLevel(
        self, request: pb.UpdateMetadataLevelRequest, context: Context
    ) -> pb.UpdateMetadataLevelResponse:
        """Raise the cluster's metadata level."""
        change = requests.UpdateMetadataLevel(level=request.level)
        reply = await self._change(change, replies.MetadataLevelUpdated, context)
        return pb.UpdateMetadataLevelResponse(level=reply.level)


def _new_topic(topic: pb.NewTopic) -> requests.NewTopic:
    ordered = sorted(topic.assignments, key=lambda assignment: assignment.partition)
    return requests.NewTopic(
        name=topic.name,
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        assignments=tuple(map(_assigned, ordered)),
        configs=dict(topic.configs),
    )


def _assigned(assignment: pb.ReplicaAssignment) -> tuple[int, ...]:
    return tuple(assignment.broker_ids)


def _created(topic: replies.CreatedTopic) -> pb.CreatedTopic:
    return pb.CreatedTopic(
        name=topic.name,
        topic_id="" if topic.refusal is not None else str(topic.topic_id),
        error=of_refusal(topic.refusal),
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
    )


def _deleted(topic: replies.DeletedTopic) -> pb.DeletedTopic:
    return pb.DeletedTopic(name=topic.name, error=of_refusal(topic.refusal))


def _topic_partition(message: common_pb2.TopicPartition) -> tuple[str, int]:
    return message.topic, message.partition


def _elected(election: replies.ElectedLeader) -> pb.ElectedLeader:
    return pb.ElectedLeader(
        topic=election.topic,
        partition=election.partition,
        error=of_refusal(election.refusal),
        leader_id=election.leader,
    )


def _reassignment(message: pb.Reassignment) -> requests.Reassignment:
    return requests.Reassignment(topic=message.topic, partition=message.partition, replicas=tuple(message.replicas))


def _replica_log(partition: Partition, obstacle: str) -> pb.ReplicaLog:
    return pb.ReplicaLog(
        topic=partition.topic,
        partition=partition.identity.partition,
        size_bytes=partition.log.size_bytes,
        log_start_offset=partition.start_offset,
        log_end_offset=partition.log.log_end_offset,
        offset_lag=offset_lag(partition),
        leads=isinstance(partition.role, LeaderState),
        local_start_offset=partition.local_start_offset,
        remote_bytes=partition.remote.size_bytes,
        uploaded_offset=partition.uploaded_offset,
        obstacle=obstacle,
    )


def _damaged_range(report: DamageReport) -> pb.DamagedRange:
    return pb.DamagedRange(
        topic=report.partition.topic,
        partition=report.partition.identity.partition,
        first_offset=report.offsets.start,
        last_offset=report.offsets.stop - 1,
        lost=report.is_lost,
        obstacle=report.obstacle,
    )


def _stray_log(stray: StrayLog) -> pb.StrayLog:
    return pb.StrayLog(
        folder=stray.folder,
        topic=stray.identity.topic_name,
        topic_id=stray.identity.topic_id,
        partition=stray.identity.partition,
        size_bytes=stray.size_bytes,
        log_start_offset=stray.start_offset,
        log_end_offset=stray.end_offset,
        latest_leader_epoch=stray.latest_epoch,
        error=stray.error,
        truncated=stray.truncated,
    )


def _reassigned(result: replies.AlteredReassignment) -> pb.AlteredReassignment:
    return pb.AlteredReassignment(topic=result.topic, partition=result.partition, error=of_refusal(result.refusal))
