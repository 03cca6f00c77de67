"""Begins, commits and aborts the transactions of a producer, one at a time.

The end of each transaction raises the producer's epoch (KIP-890). Brokers then refuse what is still on its way, so an
abort need not wait for the batches in flight.
"""

import asyncio
from contextlib import suppress
from enum import Enum, auto

from ottla.client.errors import (
    BrokerError,
    ClientError,
    ProducerFencedError,
    TransactionAbortedError,
    UnknownCommitError,
)
from ottla.client.group_session import GroupSession, OffsetsToCommit
from ottla.client.sender import Sender
from ottla.client.transactions.coordinator_client import REFUSALS, TransactionCoordinatorClient
from ottla.errors import ErrorCode

ABORT_MAX_WAIT_S = 5.0
"""How long an abort delays the program's exception. The next transaction completes an abort that takes longer."""

_CURED_BY_ABORT = (
    *REFUSALS,
    ErrorCode.TRANSACTION_ABORTABLE,
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.STALE_MEMBER_EPOCH,
    ErrorCode.UNKNOWN_TOPIC_ID,
)
"""A transaction that has timed out looks fenced, too. Only the response to the abort tells the difference."""


class _CoordinatorState(Enum):
    """What the coordinator may know of the producer's current epoch."""

    EMPTY = auto()
    ONGOING = auto()
    COMMIT_REQUESTED = auto()


class TransactionManager:
    """Decides the outcome of each transaction, and keeps its consumer's positions consistent with that."""

    def __init__(self, coordinator: TransactionCoordinatorClient, sender: Sender) -> None:
        self.coordinator = coordinator
        self._sender = sender
        self._name = f"the transaction of {coordinator.producer.transactional_id}"
        self._state = _CoordinatorState.EMPTY
        self._is_in_use = False
        self._fatal_error: ClientError | None = None

    async def begin_transaction(self, group: GroupSession | None) -> None:
        """Begin a transaction, for which `end_transaction` must be called. Raises ClientError."""
        if self._is_in_use:
            raise ClientError(f"{self._name} is still open; concurrent transactions need a producer and an id each")
        if group is not None and group.auto_commits:
            raise ClientError("this consumer commits outside of transactions; create it with enable_auto_commit=False")
        self._is_in_use = True
        try:
            if self._fatal_error is not None:
                raise self._fatal_error
            await self._abort_at_coordinator()
        except BaseException as error:
            self._is_in_use = False
            if group is not None:
                group.rewind()
            self._raise_outcome(error)
            raise
        self._sender.begin_transaction(self.coordinator.producer.producer_id, self.coordinator.producer.producer_epoch)

    async def end_transaction(self, group: GroupSession | None, error: BaseException | None) -> None:
        """Commit, or abort because of the program's error. Raises the errors of `Producer.transaction`."""
        if self._sender.has_records:
            self._state = _CoordinatorState.ONGOING
        try:
            if error is None:
                await self._commit_or_abort(group)
                return
            is_failed_delivery = isinstance(error, ClientError) and self._sender.failure is not None
            await self._abort(group)
            if is_failed_delivery:
                self._raise_outcome(error)
        finally:
            self._is_in_use = False

    async def _commit_or_abort(self, group: GroupSession | None) -> None:
        try:
            await self._commit(group)
        except UnknownCommitError as error:
            await self._resolve_commit(group, error)
        except ClientError as error:
            await self._abort(group)
            self._raise_outcome(error)
            raise
        except BaseException:
            if self._state is _CoordinatorState.COMMIT_REQUESTED:
                self._give_up_commit(group, self.coordinator.unknown_commit("its commit was cancelled"))
            else:
                await self._abort(group)
            raise

    async def _commit(self, group: GroupSession | None) -> None:
        commit = OffsetsToCommit({}, {}) if group is None else group.offsets_for_transaction()
        if group is not None and commit.offsets:
            self._state = _CoordinatorState.ONGOING
            await self.coordinator.add_offsets(group, commit)
        await self._sender.flush_transaction()
        if self._state is _CoordinatorState.ONGOING:
            self._state = _CoordinatorState.COMMIT_REQUESTED
            await self.coordinator.end_transaction(commit=True)
            self._state = _CoordinatorState.EMPTY
        if group is not None:
            group.note_committed(commit)

    async def _resolve_commit(self, group: GroupSession | None, error: UnknownCommitError) -> None:
        """Raise the outcome of a commit that had no clear response. An accepted abort proves that it has no effect."""
        try:
            await self._try_abort()
        finally:
            if self._state is not _CoordinatorState.EMPTY:
                self._give_up_commit(group, error)
        if self._fatal_error is not None:
            raise error
        await self._abort(group)
        raise self._aborted(error.__cause__) from error.__cause__

    def _give_up_commit(self, group: GroupSession | None, error: UnknownCommitError) -> None:
        self._fatal_error = error
        if group is not None:
            group.rewind(to_committed=True)

    async def _abort(self, group: GroupSession | None) -> None:
        self._sender.abandon(TransactionAbortedError(f"{self._name} was aborted before this record was acknowledged"))
        if group is not None:
            group.rewind()
        await self._try_abort()

    async def _try_abort(self) -> None:
        # The next transaction tries again and reports the error. Without one, the transaction times out.
        with suppress(ClientError, TimeoutError):
            async with asyncio.timeout(ABORT_MAX_WAIT_S):
                await self._abort_at_coordinator()

    async def _abort_at_coordinator(self) -> None:
        if self._state is _CoordinatorState.EMPTY:
            return
        try:
            await self.coordinator.end_transaction(commit=False)
        except BrokerError as error:
            if error.code not in REFUSALS:
                raise
            self._fatal_error = ProducerFencedError(f"{self._name} has no effect: {error}. Close this producer")
            raise self._fatal_error from error
        self._state = _CoordinatorState.EMPTY

    def _raise_outcome(self, cause: BaseException) -> None:
        """Raise the error that says to close or to retry. Return if neither helps, as after a denied write."""
        if self._fatal_error is not None:
            raise self._fatal_error
        if isinstance(cause, ClientError) and (cause.retriable or cause.code in _CURED_BY_ABORT):
            raise self._aborted(cause) from cause

    def _aborted(self, cause: BaseException | None) -> TransactionAbortedError:
        # A timeout at the coordinator says nothing about what has taken so long.
        obstacle = str(self._sender.obstacle or "")
        before = "" if obstacle in str(cause) else f". Before that, its records had to wait: {obstacle}"
        return TransactionAbortedError(f"{self._name} was aborted: {cause}{before}. Run it again")
