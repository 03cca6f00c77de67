"""Transactions: authorizes and checks requests, and passes them to the coordinators. All listeners use it."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from ottla.cluster.coordination.errors import NotCoordinatorError
from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff, timeout_on_change
from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.routes import Route
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC, TRANSACTIONAL_ID
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.coordinator_locator import CoordinatorLocator, TransactionCoordinatorLocator
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.producer_transaction import ProducerTransaction, Verified
from ottla.cluster.transactions.coordinators import COMMIT_TIMEOUT_S, TransactionCoordinators
from ottla.cluster.transactions.core.coordinator import PUBLISH_PREFIX
from ottla.cluster.transactions.core.errors import InvalidTransactionTimeoutError, TransactionalIdNotFoundError
from ottla.cluster.transactions.core.records import TopicPartition, TransactionMetadata, by_topic
from ottla.cluster.transactions.core.requests import AddPartitions, EndTransaction, InitProducer
from ottla.errors import OttlaError
from ottla.kraft.metadata.effective_config import broker_value
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.kraft.metadata.topic_roles import INTERNAL_TOPICS
from ottla.records.transactions import ProducerIdAndEpoch

ID_BYTES_MAX = 1000
VERIFY_S = 1.0
"""How long a verification is repeated after errors. The producer then sends its batch again."""
VERIFY: RpcMethod[AddPartitions, Verified] = RpcMethod(
    "VerifyTransaction", AddPartitions, Verified, TrafficClass.CLIENTS
)


class TransactionService:
    """Serves the requests of transactional producers and of operators.

    Methods raise AuthorizationError, InvalidRequestError, and the errors of the coordinator. Except for `coordinator`
    and `transaction`, they need this node to be the coordinator.
    """

    def __init__(
        self,
        coordinators: TransactionCoordinators,
        location: TransactionCoordinatorLocator,
        group_location: CoordinatorLocator,
        metadata_view: MetadataView,
        rpc: PeerRpc,
        authorizer: Authorizer,
    ) -> None:
        self._coordinators = coordinators
        self._location = location
        self._group_location = group_location
        self._metadata_view = metadata_view
        self._authorizer = authorizer
        self._rpc = rpc
        self._verifications = rpc.register(VERIFY, self, location)

    async def coordinator(self, caller: Caller, transactional_id: str) -> int:
        """Return the id of the node that coordinates a transactional id."""
        self._authorizer.authorize(caller, "FindCoordinator", TRANSACTIONAL_ID, transactional_id)
        return await self._location.coordinator(transactional_id)

    async def init_producer(
        self, caller: Caller, transactional_id: str, timeout_ms: int, current: ProducerIdAndEpoch | None = None
    ) -> ProducerIdAndEpoch:
        """Fence earlier producers with this id, abort their transaction, and return the new producer id and epoch."""
        self._check_id(caller, "InitProducerId", transactional_id)
        await self._location.wait_for_metadata()
        limit_ms = broker_value(self._metadata_view.own_settings_layers(), "transaction.max.timeout.ms")
        if not 0 < timeout_ms <= limit_ms:
            raise InvalidTransactionTimeoutError(
                f"a transaction timeout of {timeout_ms} ms: use 1 to {limit_ms}, or raise transaction.max.timeout.ms"
            )
        return await self._coordinators.call(InitProducer(transactional_id, timeout_ms, current, caller.principal))

    async def add_partitions(
        self, caller: Caller, transactional_id: str, producer: ProducerIdAndEpoch, partitions: Sequence[TopicPartition]
    ) -> list[OttlaError | None]:
        """Add partitions to a transaction, all or none. Returns the error of each partition that prevents it."""
        self._check_id(caller, "AddPartitionsToTxn", transactional_id)
        errors = await map_in_pieces(partitions, lambda partition: self._partition_error(caller, *partition))
        if not any(errors):
            await self._coordinators.call(AddPartitions(transactional_id, producer, tuple(partitions)))
        return errors

    def _partition_error(self, caller: Caller, topic: str, index: int) -> OttlaError | None:
        try:
            self._authorizer.authorize(caller, "AddPartitionsToTxn", TOPIC, topic)
        except AuthorizationError as error:
            return error.with_traceback(None)
        if topic in INTERNAL_TOPICS:
            return AuthorizationError(TOPIC, f"{topic} {INTERNAL_TOPICS[topic]}")
        if self._metadata_view.image.partition(topic, index) is None:
            return UnknownTopicOrPartitionError(f"there is no partition {topic}-{index}")
        return None

    async def add_offsets(
        self, caller: Caller, transactional_id: str, producer: ProducerIdAndEpoch, group_id: str
    ) -> None:
        """Add the partition that stores a group's offsets to a transaction."""
        self._check_id(caller, "AddOffsetsToTxn", transactional_id)
        self._authorizer.authorize(caller, "AddOffsetsToTxn", GROUP, group_id)
        partition = OFFSETS_TOPIC, await self._group_location.topic.partition_of(group_id)
        await self._coordinators.call(AddPartitions(transactional_id, producer, (partition,)))

    async def end_transaction(
        self, caller: Caller, transactional_id: str, producer: ProducerIdAndEpoch, *, commit: bool, bumps_epoch: bool
    ) -> ProducerIdAndEpoch:
        """Commit or abort, and return the producer for the next transaction. Readers see the result a moment later."""
        self._check_id(caller, "EndTxn", transactional_id)
        request = EndTransaction(transactional_id, producer, commit, bumps_epoch)
        return await self._coordinators.call(request, waits=bumps_epoch)

    def transaction(
        self, caller: Caller, request: str, transactional_id: str, *, adds_partitions: bool
    ) -> ProducerTransaction:
        """Return the transaction for one call of `ProduceService` or `GroupService.commit`.

        `request` names a row in the table of required rights. With `adds_partitions`, the partitions' leaders add them
        to the transaction instead of the client (KIP-890).
        """
        self._check_id(caller, request, transactional_id)
        ask = partial(self._verify, transactional_id, not adds_partitions)
        return ProducerTransaction(ask, transactional_id, adds_partitions=adds_partitions)

    def publish_transaction(self, transactional_id: str) -> ProducerTransaction:
        """Return the transaction for a batch of an atomic publish. A node has chosen its id, so it needs no right."""
        return ProducerTransaction(
            partial(self._verify, transactional_id, True), transactional_id, adds_partitions=False
        )

    async def _verify(
        self, key: str, verify_only: bool, producer: ProducerIdAndEpoch, partitions: tuple[TopicPartition, ...]
    ) -> Verified:
        """Ask the coordinator, which answers once its log is committed. Raises PeerGoneError and its errors."""
        request = AddPartitions(key, producer, partitions, verify_only)

        def route() -> tuple[int, Route, bool]:
            # Without a lease, this node may not learn of another coordinator.
            node_id = self._location.known_coordinator(request.key)
            relays = self._rpc.find_route(node_id, TrafficClass.CLIENTS)
            return node_id, relays, self._metadata_view.advertised_metadata.stale

        async def attempt(left_s: float) -> Verified:
            async with timeout_on_change(route, VERIFY_S):
                return await self._verifications.call_target_once(request, left_s + COMMIT_TIMEOUT_S)

        try:
            return await retry_with_backoff(attempt, VERIFY_S)
        except RetryTimeoutError as error:
            raise PeerGoneError(f"{self._location.describe(request)} has not answered {error}") from None

    async def handle_rpc(self, request: AddPartitions) -> Verified:
        """Verify or add partitions for their leader."""
        coordinator_epoch = self._coordinators.runtime.shard(request.key).leader_epoch
        return Verified(coordinator_epoch, await self._coordinators.call(request))

    def describe(self, caller: Caller, transactional_id: str) -> TransactionMetadata:
        """Return the committed state of an id, without denied topics. Raises TransactionalIdNotFoundError."""
        self._authorizer.authorize(caller, "DescribeTransactions", TRANSACTIONAL_ID, transactional_id)
        if not transactional_id:
            raise InvalidRequestError("the transactional id is empty")
        metadata = self._coordinators.runtime.shard(transactional_id).require_loaded().committed.get(transactional_id)
        if metadata is None:
            raise TransactionalIdNotFoundError(
                f"there is no transactional id {transactional_id!r}; it may have expired"
            )
        allows = partial(self._authorizer.allows, caller, "DescribeTransactions", TOPIC)
        visible = set(filter(allows, by_topic(metadata.partitions)))
        return metadata._replace(
            partitions=tuple((topic, index) for topic, index in metadata.partitions if topic in visible)
        )

    async def list_all(self, caller: Caller) -> dict[str, TransactionMetadata]:
        """Return the ids of this broker that the caller may describe, without complete atomic publishes."""
        listed, yield_budget = {}, YieldBudget()
        for shard in self._coordinators.runtime.served():
            # If a shard has just ended, another broker lists its ids.
            with suppress(NotCoordinatorError):
                for name, metadata in shard.require_loaded().committed.copy().items():
                    await yield_budget.pause()
                    is_listed = metadata.state.is_open or not name.startswith(PUBLISH_PREFIX)
                    if is_listed and self._authorizer.allows(caller, "ListTransactions", TRANSACTIONAL_ID, name):
                        listed[name] = metadata
        return listed

    def _check_id(self, caller: Caller, request: str, transactional_id: str) -> None:
        self._authorizer.authorize(caller, request, TRANSACTIONAL_ID, transactional_id)
        if not 0 < (size := len(transactional_id.encode())) <= ID_BYTES_MAX:
            raise InvalidRequestError(f"a transactional id of {size} bytes: use 1 to {ID_BYTES_MAX}")
        if transactional_id.startswith(PUBLISH_PREFIX):
            raise InvalidRequestError(f"transactional ids that begin with {PUBLISH_PREFIX} are reserved: use another")
