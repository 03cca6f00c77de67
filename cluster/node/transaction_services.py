"""Assembles the parts of a broker that serve transactions."""

from ottla.cluster.node.broker_parts import BrokerParts
from ottla.cluster.services.coordinator_locator import TransactionCoordinatorLocator
from ottla.cluster.settings.dynamic_config import DynamicConfig
from ottla.cluster.transactions.admin import TransactionAdminService
from ottla.cluster.transactions.coordinators import TransactionCoordinators
from ottla.cluster.transactions.markers import MarkerSender, MarkerWriter
from ottla.cluster.transactions.open_transactions import OpenTransactionService
from ottla.cluster.transactions.service import TransactionService


class TransactionServices:
    """Holds the transaction coordinators, their services, and the parts that send and append markers."""

    def __init__(self, broker: BrokerParts) -> None:
        admin, rpc, clock, authorizer = broker.admin, broker.rpc, broker.clock, broker.authorizer
        partitions, groups = broker.partitions, broker.coordinators
        config = DynamicConfig(broker.node_id, broker.metadata, broker.config.static)
        self.coordinators = TransactionCoordinators(broker.replicas, partitions, clock, config, broker.producer_ids)
        self.location = TransactionCoordinatorLocator(admin, broker.advertised_metadata, broker.leader_liveness)
        self.service = TransactionService(
            self.coordinators, self.location, broker.group_location, admin, rpc, authorizer
        )
        self.markers = MarkerWriter(partitions, groups, clock, authorizer)
        self.admin = TransactionAdminService(self.service, self.coordinators, self.location, admin, rpc)
        self.open_transactions = OpenTransactionService(
            partitions=partitions,
            coordinators=self.coordinators,
            groups=groups,
            markers=self.markers,
            metadata_view=admin,
            rpc=rpc,
            clock=clock,
            authorizer=authorizer,
        )
        self.marker_sender = MarkerSender(self.coordinators, self.markers, admin, rpc)
