"""AdminService of ottla.v1: translates between protobuf and the services, which contain the logic."""

import asyncio
from collections.abc import Callable
from itertools import groupby, islice
from typing import NamedTuple, TypeVar
from uuid import UUID

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.grpc_server.errors import of_refusal, to_proto
from ottla.cluster.limits.request_bounds import ENTRIES_MAX
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.handlers import metadata as grpc_metadata
from ottla.cluster.listeners.grpc.handlers.admin import access, configs
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import Restore, StorageReply
from ottla.cluster.object_storage.service import ObjectStorageService, PartitionLoss
from ottla.cluster.repair.repairs import DamageReport
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.security.audit.changes import UNCONFIRMED
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import STORE_CHANGE
from ottla.cluster.services.acls import AclService
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.client_quotas import ClientQuotaService
from ottla.cluster.services.delete_records import DeleteRecordsForwarder
from ottla.cluster.services.log_dirs import LogDirService, offset_lag
from ottla.cluster.services.scram_users import RequestedCredential, ScramUserService
from ottla.cluster.settings.log_settings import grows_without_limit
from ottla.cluster.transactions.admin import TransactionAdminService
from ottla.cluster.transactions.core.records import TransactionMetadata
from ottla.cluster.transactions.core.requests import AbortTransaction
from ottla.cluster.transactions.open_transactions import OpenTransaction, OpenTransactionService
from ottla.common.clock import Clock
from ottla.errors import OttlaError
from ottla.kraft.metadata import replies, requests
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import MAX_NAME_LENGTH
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.stray_logs import StrayLog
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import common_pb2

ReplyT = TypeVar("ReplyT")
DAMAGED_RANGES_MAX = 1000
DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S = 60.0, 3600.0
RESPONSE_RESERVE_S = 3.0
PROBLEMS_MAX, LOSSES_MAX, TOPICS_MAX = 10, 100, 100


class TransactionServices(NamedTuple):
    """What the methods for transactions need."""

    ids: TransactionAdminService
    partitions: OpenTransactionService
    clock: Clock


class BackupServices(NamedTuple):
    """What the methods for backups need."""

    storage: ObjectStorageService
    authorizer: Authorizer


class GrpcAdmin:
    """Serves AdminService on one listener."""

    def __init__(
        self,
        listener: str,
        node_id: int,
        admin: AdminService,
        quorum: QuorumService,
        delete_records: DeleteRecordsForwarder,
        quotas: ClientQuotaService,
        log_dir: LogDirService,
        acls: AclService,
        users: ScramUserService,
        transactions: TransactionServices,
        backups: BackupServices,
        reached_share_limits: Callable[[], list[str]],
    ) -> None:
        self._listener = listener
        self._admin = admin
        self._quotas = quotas
        self._acls = acls
        self._users = users
        self._transactions = transactions
        self._backups = backups
        self._reached_share_limits = reached_share_limits
        self._log_dir = log_dir
        self._node_id = node_id
        self._quorum = quorum
        self._delete_records = delete_records

    async def _change(self, request: requests.ControllerRequest, kind: type[ReplyT], call: Call) -> ReplyT:
        reply = await self._admin.change(call.caller, request, call.time_remaining())
        assert isinstance(reply, kind), reply
        return reply

    # The cluster, topics and partitions.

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
            await self._change(requests.ReadIndex(), replies.Done, call)
        certain = await self._admin.refresh_topics(name for name in request.topics if name)
        image = self._admin.current_image()
        names = dict.fromkeys(request.topics) or sorted(image.topics_by_name)
        topics = grpc_metadata.topics(image, [name for name in names if name], certain=certain)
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
            topics=tuple(await map_in_pieces(request.topics, _new_topic)), validate_only=request.validate_only
        )
        reply = await self._change(change, replies.TopicsCreated, call)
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
        reply = await self._change(change, replies.TopicsDeleted, call)
        return pb.DeleteTopicsResponse(topics=await map_in_pieces(reply.topics, _deleted))

    async def CreatePartitions(self, request: pb.CreatePartitionsRequest, call: Call) -> pb.CreatePartitionsResponse:
        """Increase a topic's number of partitions."""
        change = requests.CreatePartitions(
            topic=request.topic,
            total_count=request.total_count,
            assignments=tuple(await map_in_pieces(request.assignments, _assigned)),
            validate_only=request.validate_only,
        )
        await self._change(change, replies.Done, call)
        return pb.CreatePartitionsResponse()

    async def DeleteRecords(self, request: pb.DeleteRecordsRequest, call: Call) -> pb.DeleteRecordsResponse:
        """Delete the oldest records of partitions, each at its leader."""
        response = pb.DeleteRecordsResponse()
        caller = call.caller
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

    async def ElectLeaders(self, request: pb.ElectLeadersRequest, call: Call) -> pb.ElectLeadersResponse:
        """Elect leaders for partitions, each with its own result."""
        if request.type not in pb.ElectionType.values():
            names = ", ".join(pb.ElectionType.keys())
            error = f"unknown election type {request.type}: this release supports {names}"
            raise InvalidRequestError(error)
        change = requests.ElectLeaders(
            unclean=request.type == pb.ELECTION_TYPE_UNCLEAN,
            partitions=tuple(await map_in_pieces(request.partitions, _topic_partition)),
        )
        reply = await self._change(change, replies.LeadersElected, call)
        return pb.ElectLeadersResponse(partitions=await map_in_pieces(reply.partitions, _elected))

    async def AlterPartitionReassignments(
        self, request: pb.AlterPartitionReassignmentsRequest, call: Call
    ) -> pb.AlterPartitionReassignmentsResponse:
        """Begin or cancel reassignments of partitions, each with its own result."""
        change = requests.AlterPartitionReassignments(
            reassignments=tuple(await map_in_pieces(request.reassignments, _reassignment))
        )
        reply = await self._change(change, replies.ReassignmentsAltered, call)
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

    # The data directory of this node.

    async def DescribeLogDirs(self, request: pb.DescribeLogDirsRequest, call: Call) -> pb.DescribeLogDirsResponse:
        """Describe this node's data directory with its replicas and stray logs."""
        replicas = self._log_dir.replicas(frozenset(request.topics) or None)
        may_see_stores = self._may_see_stores(call)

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

    async def Scrub(self, request: pb.ScrubRequest, _call: Call) -> pb.ScrubResponse:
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

    async def AcceptLoss(self, request: pb.AcceptLossRequest, call: Call) -> pb.AcceptLossResponse:
        """Give up damaged records of which no replica has an intact copy."""
        offsets = range(request.first_offset, request.last_offset + 1)
        await self._log_dir.accept_loss(call.caller, request.topic, request.partition, offsets)
        return pb.AcceptLossResponse()

    async def ReadStrayLog(self, request: pb.ReadStrayLogRequest, _call: Call) -> pb.ReadStrayLogResponse:
        """Return record batches of a stray log."""
        reading = self._log_dir.read_stray_log(request.folder, request.offset)
        return pb.ReadStrayLogResponse(batches=await reading)

    async def DeleteStrayLog(self, request: pb.DeleteStrayLogRequest, call: Call) -> pb.DeleteStrayLogResponse:
        """Delete a stray log with its records."""
        await self._log_dir.delete_stray_log(call.caller, request.folder)
        return pb.DeleteStrayLogResponse()

    # The metadata quorum and its nodes.

    async def UnregisterBroker(self, request: pb.UnregisterBrokerRequest, call: Call) -> pb.UnregisterBrokerResponse:
        """Remove a broker from the cluster's metadata."""
        change = requests.UnregisterBrokerRequest(node_id=request.node_id)
        await self._change(change, replies.Done, call)
        return pb.UnregisterBrokerResponse()

    async def DescribeQuorum(self, _request: pb.DescribeQuorumRequest, _call: Call) -> pb.DescribeQuorumResponse:
        """Return the quorum's state from its leader, or from this node if there is no leader."""
        quorum = await self._quorum.describe()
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

    async def AddVoter(self, request: pb.AddVoterRequest, _call: Call) -> pb.AddVoterResponse:
        """Add a node to the quorum's voters."""
        await self._quorum.add(request.node_id)
        return pb.AddVoterResponse()

    async def RemoveVoter(self, request: pb.RemoveVoterRequest, _call: Call) -> pb.RemoveVoterResponse:
        """Remove a node from the quorum's voters."""
        await self._quorum.remove(request.node_id)
        return pb.RemoveVoterResponse()

    async def TransferLeadership(
        self, request: pb.TransferLeadershipRequest, _call: Call
    ) -> pb.TransferLeadershipResponse:
        """Transfer the quorum's leadership to another voter."""
        leader = await self._quorum.transfer(request.node_id)
        return pb.TransferLeadershipResponse(leader_id=leader)

    async def CheckSafeToStop(self, request: pb.CheckSafeToStopRequest, call: Call) -> pb.CheckSafeToStopResponse:
        """Return what a node would wait for before it stops."""
        reply = await self._change(requests.CheckSafeToStop(node_id=request.node_id), replies.StopChecked, call)
        return pb.CheckSafeToStopResponse(obstacle=reply.obstacle)

    async def UpdateMetadataLevel(
        self, request: pb.UpdateMetadataLevelRequest, call: Call
    ) -> pb.UpdateMetadataLevelResponse:
        """Raise the cluster's metadata level."""
        change = requests.UpdateMetadataLevel(level=request.level)
        reply = await self._change(change, replies.MetadataLevelUpdated, call)
        return pb.UpdateMetadataLevelResponse(level=reply.level)

    # Settings and client quotas.

    async def DescribeConfigs(self, request: pb.DescribeConfigsRequest, call: Call) -> pb.DescribeConfigsResponse:
        """Describe the settings of resources with their sources."""
        response = pb.DescribeConfigsResponse()
        await self._admin.refresh_topics(
            resource.name for resource in request.resources if resource.type == pb.RESOURCE_TYPE_TOPIC
        )
        for resource in request.resources:
            response.resources.append(self._described(call, resource))
            # Each resource takes a third of a millisecond, and a cluster may have thousands.
            await asyncio.sleep(0)
        return response

    async def AlterConfigs(self, request: pb.AlterConfigsRequest, call: Call) -> pb.AlterConfigsResponse:
        """Change settings, with a separate result for each resource."""
        changes = await map_in_pieces(request.changes, configs.config_change)
        change = requests.AlterConfigs(changes=tuple(changes), validate_only=request.validate_only)
        reply = await self._change(change, replies.ConfigsAltered, call)
        outcomes = zip(request.changes, reply.changes, strict=True)
        return pb.AlterConfigsResponse(resources=await map_in_pieces(outcomes, configs.altered_configs))

    async def ListConfigResources(
        self, request: pb.ListConfigResourcesRequest, _call: Call
    ) -> pb.ListConfigResourcesResponse:
        """List the configurable resources of the requested types."""
        resources = [
            pb.ConfigResource(type=kind, name=name)
            for kind in dict.fromkeys(request.types)
            for name in self._admin.config_resources(configs.resource_kind(kind))
        ]
        return pb.ListConfigResourcesResponse(resources=resources)

    async def DescribeClientQuotas(
        self, request: pb.DescribeClientQuotasRequest, _call: Call
    ) -> pb.DescribeClientQuotasResponse:
        """Describe the quotas that match a filter."""
        components = await map_in_pieces(request.components, configs.quota_filter)
        quotas = self._quotas.describe(components, strict=request.strict)
        return pb.DescribeClientQuotasResponse(quotas=await map_in_pieces(quotas.items(), configs.quota_message))

    async def AlterClientQuotas(self, request: pb.AlterClientQuotasRequest, call: Call) -> pb.AlterClientQuotasResponse:
        """Change client quotas, with a separate result for each entity."""
        outcomes = await self._quotas.alter(
            call.caller,
            await map_in_pieces(request.changes, configs.quota_alteration),
            validate_only=request.validate_only,
            time_left_s=call.time_remaining(),
        )
        changed = zip(request.changes, outcomes, strict=True)
        return pb.AlterClientQuotasResponse(quotas=await map_in_pieces(changed, configs.altered_quota))

    def _described(self, call: Call, resource: pb.ConfigResource) -> pb.DescribedConfigs:
        try:
            values = self._admin.configs(call.caller, configs.config_resource(resource))
        except OttlaError as error:
            return pb.DescribedConfigs(resource=resource, error=to_proto(error))
        return pb.DescribedConfigs(resource=resource, entries=[configs.config_entry(value) for value in values])

    # ACLs and users.

    async def DescribeAcls(self, request: pb.DescribeAclsRequest, _call: Call) -> pb.DescribeAclsResponse:
        """List the ACLs that match a filter."""
        response, yield_budget = pb.DescribeAclsResponse(), YieldBudget()
        for acl in await self._acls.describe_acls(access.acl_filter(request.filter)):
            await yield_budget.pause()
            response.acls.append(access.acl_message(acl))
        return response

    async def CreateAcls(self, request: pb.CreateAclsRequest, call: Call) -> pb.CreateAclsResponse:
        """Create ACLs; none if one of them is invalid."""
        self._acls.require_authorizer()
        acls = await map_in_pieces(request.acls, access.new_acl)
        await self._acls.create_acls(call.caller, acls, call.time_remaining())
        return pb.CreateAclsResponse()

    async def DeleteAcls(self, request: pb.DeleteAclsRequest, call: Call) -> pb.DeleteAclsResponse:
        """Delete the ACLs that match any of the filters; none if one of these is invalid."""
        filters = await map_in_pieces(request.filters, access.checked_filter)
        deleted = await self._acls.delete_acls(call.caller, filters, call.time_remaining())
        response, yield_budget = pb.DeleteAclsResponse(), YieldBudget()
        for acl in dict.fromkeys(acl for acls in deleted for acl in acls):
            await yield_budget.pause()
            response.acls.append(access.acl_message(acl))
        return response

    async def ExplainAccess(self, request: pb.ExplainAccessRequest, _call: Call) -> pb.ExplainAccessResponse:
        """Return whether this node allows an operation, and why."""
        self._acls.require_authorizer()
        decision, related = await self._acls.explain_access(access.question(request))
        return pb.ExplainAccessResponse(
            allowed=decision.allowed,
            reason=decision.reason,
            acl=None if decision.acl is None else access.acl_message(decision.acl),
            related=map(access.acl_message, related),
        )

    async def DescribeUserScramCredentials(
        self, request: pb.DescribeUserScramCredentialsRequest, _call: Call
    ) -> pb.DescribeUserScramCredentialsResponse:
        """List users with their mechanisms."""
        users = await self._users.describe_users(request.users)
        return pb.DescribeUserScramCredentialsResponse(users=await map_in_pieces(users, access.user_message))

    async def AlterUserScramCredentials(
        self, request: pb.AlterUserScramCredentialsRequest, call: Call
    ) -> pb.AlterUserScramCredentialsResponse:
        """Set and delete credentials, with a separate result for each user."""
        credentials = [RequestedCredential(deletion.user, deletion.mechanism) for deletion in request.deletions]
        credentials += await map_in_pieces(
            request.upsertions,
            lambda upsertion: RequestedCredential(
                upsertion.user, upsertion.mechanism, upsertion.iterations, upsertion.salt, upsertion.salted_password
            ),
        )
        outcomes = await self._users.alter_users(call.caller, credentials, call.time_remaining())
        return pb.AlterUserScramCredentialsResponse(
            users=[pb.AlteredScramUser(name=name, error=of_refusal(refusal)) for name, refusal in outcomes.items()]
        )

    # Transactions.

    async def ListTransactions(self, _request: pb.ListTransactionsRequest, call: Call) -> pb.ListTransactionsResponse:
        """List the transactional ids that this node coordinates."""
        listed = await self._transactions.ids.list_transactions(call.caller)
        response = pb.ListTransactionsResponse()
        async for name, metadata in in_slices(listed.items()):
            response.transactions.append(self._transaction_message(name, metadata))
        return response

    async def DescribeTransaction(
        self, request: pb.DescribeTransactionRequest, call: Call
    ) -> pb.DescribeTransactionResponse:
        """Describe a transactional id with the partitions of its open transaction."""
        name = request.transactional_id
        metadata = await self._transactions.ids.describe_transaction(call.caller, name)
        response = pb.DescribeTransactionResponse(transaction=self._transaction_message(name, metadata))
        async for topic, index in in_slices(metadata.partitions):
            response.transaction.partitions.add(topic=topic, partition=index)
        return response

    def _transaction_message(self, name: str, metadata: TransactionMetadata) -> pb.DescribedTransaction:
        return pb.DescribedTransaction(
            transactional_id=name,
            state=metadata.state.label,
            producer_id=metadata.producer.producer_id,
            producer_epoch=metadata.producer.epoch,
            timeout_ms=metadata.timeout_ms,
            start_ms=metadata.start_ms,
            age_ms=metadata.age_ms(self._transactions.clock.wall_ms()),
        )

    async def AbortTransaction(self, request: pb.AbortTransactionRequest, call: Call) -> pb.AbortTransactionResponse:
        """Abort a transaction through its coordinator."""
        producer = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
        abort = AbortTransaction(request.transactional_id, producer, request.start_ms)
        await self._transactions.ids.abort_transaction(call.caller, abort)
        return pb.AbortTransactionResponse()

    async def FindHangingTransactions(
        self, _request: pb.FindHangingTransactionsRequest, call: Call
    ) -> pb.FindHangingTransactionsResponse:
        """Check the partitions that this node leads."""
        hanging = await self._transactions.partitions.find_hanging(call.caller)
        return pb.FindHangingTransactionsResponse(
            transactions=[_open(transaction) async for transaction in in_slices(hanging)]
        )

    async def AbortHangingTransaction(
        self, request: pb.AbortHangingTransactionRequest, call: Call
    ) -> pb.AbortHangingTransactionResponse:
        """Abort a hanging transaction in a partition that this node leads."""
        position = request.topic, request.partition, request.start_offset
        await self._transactions.partitions.abort_if_hanging(call.caller, *position)
        return pb.AbortHangingTransactionResponse()

    async def DescribeGroupPositions(
        self, request: pb.DescribeGroupPositionsRequest, call: Call
    ) -> pb.DescribeGroupPositionsResponse:
        """Tell what follows a group's offsets."""
        offsets = {
            (position.topic, position.partition): position.offset async for position in in_slices(request.positions)
        }
        describing = self._transactions.partitions.describe_positions(call.caller, request.group_id, offsets)
        response = pb.DescribeGroupPositionsResponse()
        async for (topic, index), (offset, transaction) in in_slices((await describing).items()):
            waits_for = None if transaction is None else _open(transaction)
            response.positions.add(topic=topic, partition=index, next_record_offset=offset, waits_for=waits_for)
        return response

    # Backups and restores.

    async def DescribeBackup(self, _request: pb.DescribeBackupRequest, call: Call) -> pb.DescribeBackupResponse:
        """Return the state of the backup. Unless it is stale, it includes every restore that has been answered."""
        is_current = await self._admin.catch_up()
        status = await self._backups.storage.status()
        response = pb.DescribeBackupResponse(
            enabled=bool(status.url),
            interval_ms=status.interval_ms,
            restore_point_ms=status.restore_point_ms,
            listed_ms=status.listed_ms,
            overdue=self._backups.storage.restore_point_age().is_overdue,
            remote_bytes=status.remote_bytes,
            depends_on_source=bool(status.sources),
            source_bytes=status.source_bytes,
            downloading_partitions=status.downloading_partitions,
            stale=not is_current,
        )
        if status.download_bytes:
            response.download_bytes = max(status.download_bytes - await self._backups.storage.downloaded_bytes(), 0)
        store_only = await self._backups.storage.store_only_topics()
        response.store_only_topic_count = len(store_only)
        losses = [loss for loss in status.losses if loss.needs_operator]
        response.loss_count = len(losses)
        problems = [*map(str, (losses or status.losses)[:PROBLEMS_MAX]), *status.problems]
        if (more := len(losses or status.losses) - PROBLEMS_MAX) > 0:
            problems.append(f"there are {more} more losses")
        problems += await self._backups.storage.problems()
        if self._may_see_stores(call):
            response.url = status.url
            response.sources.extend(status.sources)
            response.store_only_topics.extend(store_only[:TOPICS_MAX])
            response.problems.extend(problems)
            response.losses.extend(map(_remote_loss, losses[:LOSSES_MAX]))
        elif problems:
            response.problems.append("the backup has problems, which a client with ALTER on the cluster can see")
        return response

    async def AcceptRemoteLoss(self, request: pb.AcceptRemoteLossRequest, call: Call) -> pb.AcceptRemoteLossResponse:
        """Give up records that are lost in the store."""
        await self._admin.confirm_acls()
        await self._admin.catch_up()
        loss, storage = request.loss, self._backups.storage
        identity = TopicIdPartition(_topic_id(loss.topic_id), loss.partition)
        offsets = range(loss.first_offset, loss.last_offset + 1) if loss.HasField("first_offset") else None
        accepted = await storage.accept_loss(identity, offsets)
        extent = f"{loss.first_offset}-{loss.last_offset}" if offsets else "unknown"
        resource = f"remote records:{accepted.topic}-{loss.partition}:{extent}"
        storage.on_audit_event.run(AuditEvent.of_caller(AuditKind.RECORDS_DELETED, call.caller, resource=resource))
        return pb.AcceptRemoteLossResponse()

    async def ListRestorePoints(
        self, request: pb.ListRestorePointsRequest, _call: Call
    ) -> pb.ListRestorePointsResponse:
        """List the newest restore points in a store."""
        url = await self._checked_url(request.url, request.topic)
        catalog = self._backups.storage.runtime.catalog
        stored = await catalog.restore_points(url)
        points = [
            point
            async for point in in_slices(stored)
            if request.cluster_id in ("", point.cluster_id)
            and (not request.HasField("at_ms") or point.time_ms <= request.at_ms)
        ]
        if request.topic:
            topics, errors = await catalog.topics_named(url, points, request.topic)
            if errors:
                error = next(iter(errors.values()))
                raise InvalidRequestError(f"{error}: delete this object, or give a time with --at")
            listed = [
                _restore_point(point._replace(topics=1, partitions=topic.partitions, size_bytes=topic.size_bytes))
                for point, topic in topics.items()
            ]
            for message, point, topic in zip(listed, topics, topics.values(), strict=True):
                message.key, message.topic_id = point.key, str(topic.topic_id)
                message.damaged = bool(await catalog.known_losses(url, point, request.topic))
            return pb.ListRestorePointsResponse(restore_points=listed)
        damaged = set[RestorePoint]()
        for _, of_cluster in groupby(points[-ENTRIES_MAX:], key=lambda point: point.cluster_id):
            damaged |= await catalog.damaged_points(url, list(of_cluster))
        newest = [_restore_point(point, damaged=point in damaged) async for point in in_slices(points[-ENTRIES_MAX:])]
        return pb.ListRestorePointsResponse(restore_points=newest, omitted=len(points) - len(newest))

    async def CreateRestorePoint(
        self, _request: pb.CreateRestorePointRequest, call: Call
    ) -> pb.CreateRestorePointResponse:
        """Write a restore point now."""
        await self._admin.confirm_acls()
        await self._admin.catch_up()
        try:
            reply = await self._backups.storage.create_restore_point(_timeout_s(call))
        except OttlaError as error:
            return pb.CreateRestorePointResponse(error=to_proto(error))
        return pb.CreateRestorePointResponse(restore_point=_replied_point(reply))

    async def VerifyRestorePoint(
        self, request: pb.VerifyRestorePointRequest, _call: Call
    ) -> pb.VerifyRestorePointResponse:
        """Read the next part of a restore point back."""
        url = await self._checked_url(request.url, request.key)
        position = request.position.partitions, request.position.offset
        part = await self._backups.storage.runtime.verifier.verify(url, request.key, position)
        response = pb.VerifyRestorePointResponse(size_bytes=part.size_bytes, problems=part.problems)
        if part.position is not None:
            response.position.partitions, response.position.offset = part.position
        return response

    async def Restore(self, request: pb.RestoreRequest, call: Call) -> pb.RestoreResponse:
        """Restore the metadata of a cluster or of one topic."""
        topic, new_name, storage = request.topic, request.new_name, self._backups.storage
        url = await self._checked_url(request.url, request.cluster_id, topic, new_name)
        at_ms = request.at_ms if request.HasField("at_ms") else None
        topic_id = _topic_id(request.topic_id) if request.topic_id else None
        partial = request.partial if request.HasField("partial") else None
        restore = Restore(
            request.url,
            request.cluster_id,
            at_ms,
            topic,
            new_name,
            request.validate_only,
            topic_id,
            partial,
            request.keep_in_store,
            request.allow_insecure,
        )
        caller, resource = call.caller, f"topic:{new_name or topic}" if topic else "cluster:"
        origin = f"{topic or 'everything'} from {url}"
        # A restore that fails or is cancelled may have been carried out in part.
        detail = UNCONFIRMED + origin
        try:
            reply = await storage.restore(restore, _timeout_s(call))
            assert reply.restore_point is not None
            detail = f"{origin}/{reply.restore_point.key}"
        finally:
            if not request.validate_only:
                event = AuditEvent.of_caller(AuditKind.RESTORE, caller, resource=resource, detail=detail)
                storage.on_audit_event.run(event)
        await self._admin.catch_up()
        return pb.RestoreResponse(restore_point=_replied_point(reply), notes=reply.notes)

    async def _checked_url(self, url: str, *names: str) -> str:
        """Return the store of a request. Raises OttlaError if it is invalid or the caller's right is in doubt."""
        # Errors repeat names, and must fit into a call's trailers.
        if (length := max(map(len, names), default=0)) > MAX_NAME_LENGTH:
            reason = f"a name in the request has {length} characters: the maximum is {MAX_NAME_LENGTH}"
            raise InvalidRequestError(reason)
        await self._admin.confirm_acls()
        return self._backups.storage.runtime.catalog.checked_url(url)

    def _may_see_stores(self, call: Call) -> bool:
        """Return whether the caller may see URLs, and errors that name objects and topics."""
        return self._backups.authorizer.allows(call.caller, STORE_CHANGE, *THE_CLUSTER)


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
        grows_without_limit=grows_without_limit(partition.topic, partition.log.config),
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


def _open(transaction: OpenTransaction) -> pb.OpenTransaction:
    return pb.OpenTransaction(
        topic=transaction.key.topic,
        partition=transaction.key.partition,
        start_offset=transaction.first_offset,
        producer_id=transaction.key.producer_id if transaction.shows_producer else -1,
        transactional_id=transaction.transactional_id,
        age_ms=transaction.age_ms,
        hanging=transaction.is_hanging,
    )


def _timeout_s(call: Call) -> float:
    """Stay below the caller's timeout, so that it still receives the reason for a failure."""
    left_s = min(call.time_remaining() or DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S)
    return max(left_s - RESPONSE_RESERVE_S, left_s / 2)


def _replied_point(reply: StorageReply) -> pb.RestorePoint:
    assert reply.restore_point is not None
    return _restore_point(reply.restore_point, damaged=reply.is_damaged)


def _restore_point(point: RestorePoint, *, damaged: bool = False) -> pb.RestorePoint:
    return pb.RestorePoint(
        key=point.key,
        cluster_id=point.cluster_id,
        time_ms=point.time_ms,
        topics=point.topics,
        partitions=point.partitions,
        size_bytes=point.size_bytes,
        sequence=point.sequence,
        incomplete_partitions=point.incomplete_partitions,
        damaged=damaged,
    )


def _remote_loss(loss: PartitionLoss) -> pb.RemoteLoss:
    topic_id, partition = loss.identity
    message = pb.RemoteLoss(topic=loss.topic, topic_id=str(topic_id), partition=partition, description=str(loss))
    if loss.loss is not None:
        message.first_offset, message.last_offset = loss.loss.start_offset, loss.loss.end_offset - 1
    return message


def _topic_id(text: str) -> UUID:
    try:
        return UUID(text)
    except ValueError:
        raise InvalidRequestError(f"{text[:50]!r} is not a topic id: take one from the list") from None
