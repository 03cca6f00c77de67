"""Sends requests as fast as a store takes them, waits out throttling, and ends the requests to a store that hangs."""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from copy import copy
from functools import partial
from itertools import count
from random import Random
from typing import NamedTuple

from ottla.common.concurrency import run_until_first_ends
from ottla.object_store.capacity import SMALL_BYTES, Attempt, Capacity, Link
from ottla.object_store.store import (
    MissingObjectError,
    ObjectStore,
    ObjectStoreError,
    StoredObject,
    ThrottledError,
    TransientStoreError,
)

THROTTLED_MAX_S = 120.0
"""A store that throttles one request for this long has an outage."""
SILENCE_S = 10.0
"""A transfer shows no progress. After this time without any answer, a small read tells a slow store from a hung one."""
REPEAT_PAUSES_S = (0.1, 0.2)
PAGE_BYTES = 256 << 10


class StoreStalledError(ObjectStoreError):
    """A store answers no request, or keeps throttling."""


class _Waiter(NamedTuple):
    """A request that has not begun."""

    number: int
    link: Link
    size: int
    turn: asyncio.Future[StoreStalledError | None]


class LimitedStore(ObjectStore):
    """A store whose requests end in bounded time. It belongs to one event loop.

    It repeats throttled requests, and reads and deletions after a TransientStoreError. A write with that error may have
    taken effect, so its caller must repeat it with a new key. The callers bound the memory of the requests that wait.
    """

    def __init__(self, store: ObjectStore, rng: Random) -> None:
        self.url = store.url
        self.unlimited = store
        self.capacity = Capacity()
        self._rng = rng
        self._is_urgent = False
        self._numbers = count()
        self._queues = defaultdict[tuple[Link, bool], deque[_Waiter]](deque)
        """By direction, and by whether the requests are small. Those do not wait behind transfers."""

    def urgent(self) -> LimitedStore:
        """Return this store for a few small requests that must not wait for others."""
        store = copy(self)
        store._is_urgent = True  # noqa: SLF001 - the same class
        return store

    async def put(self, key: str, data: bytes) -> None:
        send, size = partial(self.unlimited.put, key, data), len(data)
        await self._request(f"write {self.url}/{key}", send, self.capacity.uploads, size, lambda _: size)

    async def get(self, key: str, start: int, size: int) -> memoryview:
        send = partial(self.unlimited.get, key, start, size)
        return await repeated(lambda: self._request(f"read {self.url}/{key}", send, self.capacity.downloads, size, len))

    async def delete(self, key: str) -> None:
        await self.small_request(f"delete {self.url}/{key}", partial(self.unlimited.delete, key))

    async def small_request(self, action: str, send: Callable[[], Awaitable[None]]) -> None:
        """Send a request without data that may be repeated."""
        await repeated(lambda: self._request(action, send, self.capacity.uploads, 0, lambda _: 0))

    async def list_objects(self, folder: str) -> AsyncIterator[list[StoredObject]]:
        action, link = f"list {self.url}/{folder}", self.capacity.downloads
        pages: AsyncIterator[list[StoredObject]]

        async def first_page() -> list[StoredObject] | None:
            nonlocal pages
            pages = self.unlimited.list_objects(folder)
            return await anext(pages, None)

        async def next_page() -> list[StoredObject] | None:
            try:
                return await anext(pages, None)
            except ThrottledError as error:
                # A listing ends with its error, so another attempt would take it for complete.
                raise ObjectStoreError(str(error)) from None

        send = first_page
        while (page := await self._request(action, send, link, PAGE_BYTES, lambda _: 0, is_listing=True)) is not None:
            yield page
            send = next_page

    async def _request[T](
        self,
        action: str,
        send: Callable[[], Awaitable[T]],
        link: Link,
        size: int,
        size_of: Callable[[T], int],
        *,
        is_listing: bool = False,
    ) -> T:
        loop = asyncio.get_running_loop()
        async with self._turn(link, size, is_small=is_listing or size <= SMALL_BYTES):
            deadline_s = loop.time() + THROTTLED_MAX_S
            while True:
                attempt = self.capacity.begin(link, size, loop.time())
                try:
                    result = await self._send(action, send, attempt)
                except MissingObjectError:
                    self.capacity.delivered(attempt, 0, loop.time())
                    raise
                except ThrottledError as error:
                    pause_s = self.capacity.throttled(attempt, loop.time())
                    if attempt.began_s > deadline_s:
                        raise self._stalled(f"{error}; it has done so for {THROTTLED_MAX_S:g} s") from None
                    await asyncio.sleep(pause_s * self._rng.uniform(0.5, 1.5))
                else:
                    self.capacity.delivered(attempt, size_of(result), loop.time())
                    return result

    async def _send[T](self, action: str, send: Callable[[], Awaitable[T]], attempt: Attempt) -> T:
        results: list[T] = []

        async def transfer() -> None:
            results.append(await send())

        try:
            async with asyncio.timeout(attempt.timeout_s):
                await (
                    run_until_first_ends(transfer(), self._watch(action)) if attempt.size > SMALL_BYTES else transfer()
                )
        except TimeoutError:
            failure = f"cannot {action}: no response within {attempt.timeout_s:g} s; check the store and its connection"
            raise TransientStoreError(failure) if self.capacity.timed_out(attempt) else self._stalled(failure) from None
        return results[0]

    async def _watch(self, action: str) -> None:
        """Raise ObjectStoreError when the store no longer answers."""
        while True:
            await asyncio.sleep(SILENCE_S)
            if asyncio.get_running_loop().time() - self.capacity.answered_s >= SILENCE_S:
                try:
                    await self.urgent().get("ping", 0, 1)
                except (StoreStalledError, TransientStoreError) as error:
                    raise type(error)(f"cannot {action}: the store does not answer ({error})") from None
                except ObjectStoreError:
                    # The object does not exist, or this client may not read it.
                    self.capacity.answered_s = asyncio.get_running_loop().time()

    def _stalled(self, failure: str) -> StoreStalledError:
        """Fail the requests that wait. Otherwise each would wait for the timeouts of all before it."""
        for queue in self._queues.values():
            while queue:
                if not (turn := queue.popleft().turn).done():
                    turn.set_result(StoreStalledError(failure))
        return StoreStalledError(failure)

    @asynccontextmanager
    async def _turn(self, link: Link, size: int, *, is_small: bool) -> AsyncIterator[None]:
        waiter = _Waiter(next(self._numbers), link, size, asyncio.get_running_loop().create_future())
        queue = self._queues[link, is_small]
        if self._is_urgent:
            self._admit(waiter)
        else:
            queue.append(waiter)
            self._admit_waiters()
        try:
            if (error := await waiter.turn) is not None:
                raise error
            yield
        finally:
            if not waiter.turn.done() or waiter.turn.cancelled():
                with suppress(ValueError):
                    queue.remove(waiter)
            elif waiter.turn.result() is None:
                self.capacity.release(link, size)
            self._admit_waiters()

    def _admit_waiters(self) -> None:
        while queues := [
            queue
            for (link, is_small), queue in self._queues.items()
            if queue and self.capacity.admits(link, 0 if is_small else queue[0].size)
        ]:
            first = min(queues, key=lambda queue: (queue[0].link is not self.capacity.next_link, queue[0].number))
            self._admit(first.popleft())

    def _admit(self, waiter: _Waiter) -> None:
        if not waiter.turn.cancelled():
            self.capacity.reserve(waiter.link, waiter.size)
            waiter.turn.set_result(None)


async def repeated[T](attempt: Callable[[], Awaitable[T]]) -> T:
    """Make a few attempts while they raise TransientStoreError. One that writes must choose a new key each time."""
    for pause_s in REPEAT_PAUSES_S:
        with suppress(TransientStoreError):
            return await attempt()
        await asyncio.sleep(pause_s)
    return await attempt()
