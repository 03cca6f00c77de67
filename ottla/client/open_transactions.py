"""Waits for the transactions that keep a reader from the end of its partitions.

A reader of committed records stops before the oldest open transaction, although any number of other records may follow.
So whoever reads "all that is there" takes the high watermarks as its ends, and waits until no transaction is open
before them. Later transactions begin behind these ends, so busy producers cannot prolong the wait.

Coordinators abort a transaction at its timeout. The wait fails only for one that outlasts it, or has no coordinator.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Self

from ottla.client.administration.calls import AdminCalls
from ottla.client.administration.transactions import hanging_transactions, transactions
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError, OpenTransactionError
from ottla.client.offsets import OffsetSpec, find_offsets
from ottla.client.records import TopicPartition

log = logging.getLogger("ottla")

CHECK_S = 0.2
QUIET_S = 1.0
"""A shorter wait is not reported: a busy topic always has an open transaction."""
GRACE_S = 10.0
"""How long an abort may take after the timeout, and how often the coordinators are asked."""
LONGEST_TIMEOUT_S = 900.0
"""The default of transaction.max.timeout.ms. It applies to transactions that the client may not describe."""


class OpenTransactions:
    """The transactions that are open before some end offsets."""

    def __init__(self, view: ClusterView, ends: Mapping[TopicPartition, int], on_wait: Callable[[str], None]) -> None:
        self._view = view
        self._ends = dict(ends)
        self._on_wait: Callable[[str], None] | None = on_wait
        """None after it was called."""
        self.first_offsets = dict.fromkeys(ends, 0)
        """Where the oldest one begins, for each partition that has one."""
        self._now_s = asyncio.get_running_loop().time
        self._began_s = self._checked_s = self._asked_s = self._now_s()

    @classmethod
    async def before(
        cls, view: ClusterView, ends: Mapping[TopicPartition, int], on_wait: Callable[[str], None] = log.warning
    ) -> Self:
        """Find them. `on_wait` gets the reason of a noticeable wait, once. Raises ClientError."""
        found = cls(view, ends, on_wait)
        await found._look_up()
        return found

    async def wait(self) -> None:
        """Return when all have ended. Raises the errors of `check`."""
        while self.first_offsets:
            await asyncio.sleep(CHECK_S)
            await self.check()

    async def check(self) -> None:
        """Update `first_offsets`, for a reader that waits. Raises OpenTransactionError, or a permanent ClientError."""
        if not self.first_offsets or self._now_s() < self._checked_s + CHECK_S:
            return
        try:
            await self._look_up()
        except ClientError as error:
            if not error.retriable:
                raise
        self._checked_s = self._now_s()
        if self.first_offsets and self._on_wait is not None and self._checked_s >= self._began_s + QUIET_S:
            self._on_wait(f"waiting for {self._oldest}, at most until its timeout; `ottla transactions list` shows it")
            self._on_wait = None
        if self.first_offsets and self._checked_s >= self._asked_s + GRACE_S:
            await self._raise_if_overdue()

    async def _raise_if_overdue(self) -> None:
        is_overdue, self._asked_s = await self._is_overdue(), self._now_s()
        if is_overdue:
            raise OpenTransactionError(
                f"{self._oldest} does not end, so the records behind it cannot be read: `ottla transactions list` "
                "shows it, and `ottla transactions find-hanging` one without a coordinator"
            )

    @property
    def _oldest(self) -> str:
        (topic, partition), offset = min(self.first_offsets.items())
        return f"the open transaction at offset {offset} of {topic}-{partition}"

    async def _look_up(self) -> None:
        queries: dict[tuple[str, int], OffsetSpec | int] = dict.fromkeys(self.first_offsets, OffsetSpec.LATEST)
        stable = await find_offsets(self._view, queries, "read_committed")
        self.first_offsets = {
            each: stable[each].offset for each in self.first_offsets if stable[each].offset < self._ends[each]
        }

    async def _is_overdue(self) -> bool:
        calls, waited_s = AdminCalls(self._view), self._now_s() - self._began_s
        # A reader need not have the rights for these questions. Then it only waits longer.
        with suppress(ClientError):
            if any((each.topic, each.partition) in self.first_offsets for each in await hanging_transactions(calls)):
                return True
        with suppress(ClientError):
            if earlier := [each for each in await transactions(calls) if each.age_ms >= waited_s * 1000]:
                return all(each.age_ms > each.timeout_ms + GRACE_S * 1000 for each in earlier)
        return waited_s > LONGEST_TIMEOUT_S + GRACE_S
