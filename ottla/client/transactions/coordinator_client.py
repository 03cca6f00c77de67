"""The requests of a transactional producer to coordinators."""

import random
from functools import partial

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import ClientError, UnknownCommitError
from ottla.client.group_offsets import COMMIT_ATTEMPT_S, GroupOffsets
from ottla.client.group_session import GroupSession, OffsetsToCommit
from ottla.errors import ErrorCode
from ottla.v1 import common_pb2, log_pb2_grpc
from ottla.v1 import log_pb2 as pb

REFUSALS = (
    ErrorCode.PRODUCER_FENCED,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.INVALID_TXN_STATE,
)
"""The coordinator has refused this attempt to end a transaction. That says nothing about earlier attempts."""


class TransactionCoordinatorClient:
    """Owns the producer id and epoch. Its methods retry for `max_wait_s`, and raise BrokerError or NoBrokerError."""

    def __init__(
        self, view: ClusterView, transactional_id: str, timeout_ms: int, max_wait_s: float, rng: random.Random
    ) -> None:
        """Raises ClientError for invalid settings."""
        if not transactional_id:
            raise ClientError("transactional_id is empty; use a name, or None for a producer without transactions")
        if not 0 < timeout_ms < 2**31:
            raise ClientError(f"transaction_timeout_ms={timeout_ms} is invalid; use 1 to transaction.max.timeout.ms")
        self._view = view
        self._timeout_ms = timeout_ms
        self._max_wait_s = max_wait_s
        self._rng = rng
        self._link = CoordinatorLink(view, transactional_id, rng, "transactional id")
        self._groups: dict[str, GroupOffsets] = {}
        self.producer = common_pb2.TransactionalProducer(transactional_id=transactional_id)

    async def init_producer(self) -> None:
        """Take the transactional id over from earlier producers."""
        request = pb.InitProducerIdRequest(
            transactional_id=self.producer.transactional_id, transaction_timeout_ms=self._timeout_ms
        )

        async def attempt(channel: grpc.aio.Channel, timeout_s: float) -> pb.InitProducerIdResponse:
            return await log_pb2_grpc.LogServiceStub(channel).InitProducerId(request, timeout=timeout_s)

        response = await self._link.call_on_channel(attempt, lambda _: None, COMMIT_ATTEMPT_S, self._max_wait_s)
        self.producer.producer_id, self.producer.producer_epoch = response.producer_id, response.producer_epoch

    async def add_offsets(self, group: GroupSession, commit: OffsetsToCommit) -> None:
        """Add a member's offsets to the transaction. The group refuses them if it has removed the member (KIP-447)."""
        group_id = group.membership.settings.group_id
        if group_id not in self._groups:
            # The consumer's connection may have another user, or lead to another cluster.
            self._groups[group_id] = GroupOffsets(CoordinatorLink(self._view, group_id, self._rng), group_id)
        offsets, topic_ids = commit
        send = partial(
            self._groups[group_id].commit,
            offsets,
            max_wait_s=self._max_wait_s,
            producer=self.producer,
            topic_ids=topic_ids,
        )
        await group.commit_as_member(offsets, self._max_wait_s, send)

    async def end_transaction(self, *, commit: bool) -> None:
        """Commit or abort, and take the next epoch. Raises UnknownCommitError if a failed commit may have effect."""
        request = pb.EndTransactionRequest(producer=self.producer, commit=commit)
        attempts = 0

        async def attempt(channel: grpc.aio.Channel, timeout_s: float) -> pb.EndTransactionResponse:
            nonlocal attempts
            attempts += 1
            return await log_pb2_grpc.LogServiceStub(channel).EndTransaction(request, timeout=timeout_s)

        try:
            response = await self._link.call_on_channel(attempt, lambda _: None, COMMIT_ATTEMPT_S, self._max_wait_s)
        except ClientError as error:
            # Other errors may come from the search for the coordinator, or after it has appended its decision.
            refusals = int(error.code in REFUSALS)
            if commit and attempts > refusals:
                raise self.unknown_commit(str(error)) from error
            raise
        self.producer.producer_id, self.producer.producer_epoch = response.producer_id, response.producer_epoch

    def unknown_commit(self, reason: str) -> UnknownCommitError:
        """Return the error for a commit without a known outcome."""
        return UnknownCommitError(
            f"the transaction of {self.producer.transactional_id} may or may not be committed: {reason}. Close this "
            f"producer; the next one with this transactional id completes or aborts the transaction when it starts"
        )
