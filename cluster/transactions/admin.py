"""An operator's requests about transactional ids. Any node accepts them, and asks the coordinator."""

from msgspec import Struct

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.coordinator_locator import TransactionCoordinatorLocator
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.transactions.coordinators import TransactionCoordinators
from ottla.cluster.transactions.core.errors import TransactionalIdNotFoundError
from ottla.cluster.transactions.core.records import TransactionMetadata
from ottla.cluster.transactions.core.requests import AbortTransaction
from ottla.cluster.transactions.service import TransactionService
from ottla.common.callbacks import Callbacks
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC

TIMEOUT_S = 5.0


class DescribeTransaction(Struct, frozen=True, tag="describe"):
    """Request the state of a transactional id."""

    key: str
    caller: Caller


AdminRequest = DescribeTransaction | AbortTransaction
TRANSACTION_ADMIN: RpcMethod[AdminRequest, TransactionMetadata] = RpcMethod(
    "TransactionAdmin", AdminRequest, TransactionMetadata, TrafficClass.CLIENTS
)


class TransactionAdminService:
    """Lists, describes and aborts transactions. Methods raise the errors of the coordinator, and PeerGoneError."""

    def __init__(
        self,
        transactions: TransactionService,
        coordinators: TransactionCoordinators,
        location: TransactionCoordinatorLocator,
        metadata_view: MetadataView,
        rpc: PeerRpc,
    ) -> None:
        self._transactions = transactions
        self._coordinators = coordinators
        self._metadata_view = metadata_view
        self._requests = rpc.register(TRANSACTION_ADMIN, self, location)
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    async def list_transactions(self, caller: Caller) -> dict[str, TransactionMetadata]:
        """Return the ids of this node. Fails if the lists of all nodes together would be incomplete."""
        topic = self._metadata_view.image.topic(TRANSACTIONS_TOPIC)
        partitions = topic.partitions if topic else {}
        for number, registration in partitions.items():
            if registration.leader < 0:
                raise CoordinatorNotAvailableError(f"{TRANSACTIONS_TOPIC}-{number} has no leader: start its replicas")
        return await self._transactions.list_all(caller)

    async def describe_transaction(self, caller: Caller, transactional_id: str) -> TransactionMetadata:
        """Return the state of an id, without denied topics."""
        return await self._ask_coordinator(DescribeTransaction(transactional_id, caller))

    async def abort_transaction(self, caller: Caller, request: AbortTransaction) -> None:
        """Abort a transaction in all its partitions, and fence its producer. The listener has authorized it."""
        await self._ask_coordinator(request)
        resource, detail = f"transactional_id:{request.key}", f"producer {request.producer.producer_id}"
        self.on_audit_event.run(
            AuditEvent.of_caller(AuditKind.TRANSACTION_ABORTED, caller, resource=resource, detail=detail)
        )

    async def _ask_coordinator(self, request: AdminRequest) -> TransactionMetadata:
        # Looking for the coordinator would create the topic.
        if (
            await self._metadata_view.refresh_topics([TRANSACTIONS_TOPIC])
            and self._metadata_view.image.topic(TRANSACTIONS_TOPIC) is None
        ):
            raise TransactionalIdNotFoundError(f"there is no transactional id {request.key!r}, nor any other")
        return await self._requests.call_target(request, TIMEOUT_S)

    async def handle_rpc(self, request: AdminRequest) -> TransactionMetadata:
        """Answer as the coordinator."""
        if isinstance(request, DescribeTransaction):
            return self._transactions.describe(request.caller, request.key)
        return await self._coordinators.call(request)
