"""The pure controller: it turns an image and a request into records and a reply.

It holds no state. The I/O layer, on the node that leads the metadata quorum, passes an image that includes every
record proposed so far (committed or not), proposes the records of a result as one log entry, and sends the reply when
that entry is committed. The brokers' leases, which are soft state, are in `soft_state`.
"""

import random
from collections.abc import Callable, Collection, Mapping
from typing import Any

from ottla.kraft.metadata import (
    acl_changes,
    brokers,
    client_quotas,
    cluster_state,
    configs,
    elections,
    group_controls,
    isr_changes,
    log_comparison,
    reassignments,
    remote_changes,
    scram_changes,
    topics,
)
from ottla.kraft.metadata import requests as q
from ottla.kraft.metadata.config_engine import INT64_MAX
from ottla.kraft.metadata.degradation import HEALTHY, Health
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import broker_value, config_layers
from ottla.kraft.metadata.errors import NotControllerError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.replication_defaults import choose_replication
from ottla.kraft.metadata.safe_stop import NO_STOP_FACTS, StopFacts

_HANDLERS: Mapping[type, Callable[[Draft, Any], ControllerResult]] = {
    q.RegisterBrokerRequest: brokers.register,
    q.DiscardLogs: isr_changes.discard_logs,
    q.FenceBroker: brokers.fence,
    q.SettleBroker: brokers.settle,
    q.DeleteTopics: topics.delete_topics,
    q.CloseRetryLog: topics.close_retry_log,
    q.DeleteRetryLog: topics.delete_retry_log,
    q.CreatePartitions: topics.create_partitions,
    q.AlterConfigs: configs.alter_configs,
    q.SetGroupPause: group_controls.set_pause,
    q.MarkPurged: group_controls.mark_purged,
    q.ClearGroupControl: group_controls.clear,
    q.AlterClientQuotas: client_quotas.alter_client_quotas,
    q.CreateAcls: acl_changes.create_acls,
    q.DeleteAcls: acl_changes.delete_acls,
    q.AlterPartition: isr_changes.alter_partition,
    q.ElectLeaders: elections.elect_leaders,
    q.RebalanceLeaders: elections.rebalance_leaders,
    q.RecoverPartitions: log_comparison.recover_partitions,
    q.MoveLeadersOff: elections.replace_degraded_leaders,
    q.AlterPartitionReassignments: reassignments.alter_reassignments,
    q.AllocateProducerIds: cluster_state.allocate_producer_ids,
    q.UpdateMetadataLevel: cluster_state.update_metadata_level,
    q.AlterRemoteLogs: remote_changes.alter_remote_logs,
    q.CommitRestorePoint: remote_changes.commit_restore_point,
    q.ReadIndex: cluster_state.read_index,
    q.Bootstrap: cluster_state.bootstrap,
}


class Controller:
    """Decides how a request changes the metadata. Pure.

    Args:
        rng: Draws ids and placements.
        static: This node's static configuration by broker key, as text.
        secrets: Draws the decoy key, so it must be a cryptographic source.
    """

    def __init__(self, rng: random.Random, static: Mapping[str, str], secrets: random.Random) -> None:
        self._rng = rng
        self._secrets = secrets
        self._static = static

    def rebalance_interval_s(self, image: MetadataImage) -> float:
        """Return the configured interval between two RebalanceLeaders requests, in seconds."""
        layers = config_layers(image, static=self._static)
        return float(broker_value(layers, "leader.imbalance.check.interval.seconds"))

    def handle(
        self,
        image: MetadataImage,
        request: q.Request,
        *,
        next_offset: int,
        brokers_applied: int = INT64_MAX,
        voters: Collection[int] = (),
        stop: StopFacts = NO_STOP_FACTS,
        health: Health = HEALTHY,
    ) -> ControllerResult:
        """Return the records and the reply for a request. Raises MetadataError if it is refused as a whole.

        Args:
            image: The metadata with every record proposed so far.
            request: What a broker or the controller's I/O layer asks for.
            next_offset: The log offset that the records will get. It becomes the broker epoch of a registration.
            brokers_applied: The offset that every unfenced broker has applied (`BrokerLeases.lowest_offset`).
            voters: The voters of the metadata quorum, which are not in the image.
            stop: What is known about the other brokers, for a heartbeat that asks to stop.
            health: The degraded brokers and links, which elections and placements avoid.
        """
        if not image.cluster_id and not isinstance(request, q.Bootstrap):
            raise NotControllerError("the cluster has no id yet: its first controller is starting")
        draft = Draft(image, self._rng, self._static, next_offset, health)
        if isinstance(request, q.BrokerHeartbeat):
            return brokers.heartbeat(draft, request, brokers_applied, voters, stop)
        if isinstance(request, q.CheckSafeToStop):
            return brokers.check_safe_to_stop(draft, request, voters)
        if isinstance(request, q.UnregisterBrokerRequest):
            return brokers.unregister(draft, request, voters)
        if isinstance(request, q.CreateTopics):
            return topics.create_topics(draft, request, voters)
        if isinstance(request, q.ChooseReplication):
            return choose_replication(draft, voters)
        if isinstance(request, q.AlterUserScramCredentials):
            return scram_changes.alter_credentials(draft, request, self._secrets)
        if isinstance(request, q.RestoreMetadata):
            from ottla.kraft.metadata.restore import restore_metadata

            return restore_metadata(draft, request, voters)
        return _HANDLERS[type(request)](draft, request)
