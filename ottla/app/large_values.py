"""Downloads large values for the duration of a handler's call. Buffers, retries and dead letters keep claim checks."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

from ottla.app.handlers.batch_handler import Untried
from ottla.app.handlers.message import Message
from ottla.client.claim_checks.claim_check import has_claim_check
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.errors import ClaimCheckError

BatchErrors = Sequence[BaseException | None]


class LargeValues:
    """Limits the large values of an app's running handlers to `claim.check.max.bytes` in total."""

    def __init__(self, store: ValueStore) -> None:
        self.store = store
        self._free_bytes = store.max_bytes
        self._first_waiter = asyncio.Lock()
        self._freed = asyncio.Event()

    async def call(self, handler: Callable[[Message], Awaitable[Any]], message: Message) -> None:
        """Call a handler with the value of a claim check. Raises ClaimCheckError, and what the handler raises."""
        async with self._reserved(self.store.accept(message.topic, message).size):
            await handler(await self._with_value(message))

    async def call_batch(
        self, handler: Callable[[Sequence[Message]], Awaitable[BatchErrors]], messages: Sequence[Message]
    ) -> BatchErrors:
        """Call a handler with the first messages whose values are available and fit into the memory.

        Returns the error of each message, or nothing if all have succeeded.
        """
        if not any(message.headers and has_claim_check(message) for message in messages):
            return await handler(messages)
        count, size = self._fitting(messages)
        errors: list[BaseException | None] = [Untried()] * len(messages)
        batch: list[Message] = []
        async with self._reserved(size):
            try:
                for message in messages[:count]:
                    batch += [await self._with_value(message) if has_claim_check(message) else message]
            except ClaimCheckError as error:
                # The traceback would keep this call's values in a reference cycle.
                errors[len(batch)] = error.with_traceback(None)
            if batch:
                errors[: len(batch)] = await handler(batch) or [None] * len(batch)
        return errors

    def _fitting(self, messages: Sequence[Message]) -> tuple[int, int]:
        """Return how many of the first messages fit, at least one, and the size of their large values."""
        total = 0
        for count, message in enumerate(messages):
            with suppress(ClaimCheckError):  # The download reports it.
                size = self.store.accept(message.topic, message).size if has_claim_check(message) else 0
                if total + size > self.store.max_bytes:
                    return count, total
                total += size
        return len(messages), total

    async def _with_value(self, message: Message) -> Message:
        value, headers = await self.store.download(message.topic, message)
        return message._replace(value=value, headers=headers)

    @asynccontextmanager
    async def _reserved(self, size: int) -> AsyncIterator[None]:
        # The lock keeps the order, so that smaller values cannot delay a large one forever.
        async with self._first_waiter:
            while size > self._free_bytes:
                self._freed.clear()
                await self._freed.wait()
            self._free_bytes -= size
        try:
            yield
        finally:
            self._free_bytes += size
            self._freed.set()
