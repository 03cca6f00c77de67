"""`GET /api/v1/live`: evaluates several GET operations once a second, and sends the results that have changed.

A browser opens at most six connections to a host, so a page receives all of its figures over one.
"""

import asyncio
import zlib
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Annotated

import msgspec

from ottla.cluster.console.routes import ApiRequest, Download, route
from ottla.cluster.console.site.errors import ApiErrorBody, ApiFailure
from ottla.cluster.console.site.operations import OperationRunner
from ottla.cluster.listeners.http.errors import DeadlineExceededError
from ottla.cluster.security.caller import Caller
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

log = get_logger("console")

PATHS_MAX = 16
INTERVAL_S = 1.0
PAUSE_MIN_S = 0.25
EVALUATION_MAX_S = 20.0


class LiveRequest(msgspec.Struct, frozen=True):
    """The results to follow. path: GET operations, each with its query and without `/api/v1`, such as `/topics`."""

    path: Annotated[list[Annotated[str, msgspec.Meta(pattern="^/")]], msgspec.Meta(max_length=PATHS_MAX)] = []


class LiveUpdate(msgspec.Struct, frozen=True):
    """The new result of one path. body: the operation's response, or `{"error": ...}` if the status is not 200."""

    path: str
    status: int
    body: msgspec.Raw


class LiveRoutes:
    """Evaluates each path in its own task, so that a slow operation does not delay the others."""

    def __init__(self, operations: OperationRunner) -> None:
        self._operations = operations

    @route("GET", "/live")
    async def follow_paths(self, caller: Caller, request: LiveRequest) -> AsyncGenerator[LiveUpdate]:
        """Send the result of each path at once, and again whenever it has changed, at most once a second."""
        loop = asyncio.get_running_loop()
        sent: dict[str, LiveUpdate] = {}
        # A generator must not yield inside a TaskGroup. The `finally` below cancels and awaits these tasks.
        tasks = {asyncio.create_task(self._evaluate(caller, path)) for path in set(request.path)}  # noqa: TID251
        try:
            while tasks:
                done, _ = await wait_for_futures(tasks, until_first=True)
                for task in done:
                    update = task.result()
                    tasks.remove(task)
                    pause_s = _pause_s(update.path, loop.time())
                    # Supervised like the first ones.
                    tasks.add(asyncio.create_task(self._evaluate(caller, update.path, pause_s)))  # noqa: TID251
                    if sent.get(update.path) != update:
                        sent[update.path] = update
                        yield update
            await loop.create_future()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _evaluate(self, caller: Caller, target: str, pause_s: float = 0) -> LiveUpdate:
        await asyncio.sleep(pause_s)
        try:
            return LiveUpdate(target, 200, msgspec.Raw(await self._result_of(caller, target)))
        except OttlaError as error:
            failure = ApiFailure.of_error(error)
        except Exception:
            # A bug in one view must not look like a failed node.
            log.exception("request failed", path=target[:200])
            failure = ApiFailure("internal error: this is a bug in Ottla; the node's log has the details", 500)
        return LiveUpdate(target, failure.status, msgspec.Raw(msgspec.json.encode(ApiErrorBody(failure.error))))

    async def _result_of(self, caller: Caller, target: str) -> bytes:
        path, _, query = target.partition("?")
        try:
            async with asyncio.timeout(EVALUATION_MAX_S):
                result = await self._operations.run_operation(ApiRequest("GET", path, query, b"", caller))
        except TimeoutError:
            raise DeadlineExceededError(f"{path[:200]} gave no answer within {EVALUATION_MAX_S:g} s") from None
        if isinstance(result, bytes):
            return result
        async with aclosing(result.chunks if isinstance(result, Download) else result):
            raise InvalidRequestError(f"{path[:200]} is a stream or a file: request it directly")


def _pause_s(path: str, now_s: float) -> float:
    """Return the time until the next evaluation of a path.

    Each path has its own moment within the second. If all were evaluated together, a client's request that arrives
    then would wait for all of them.
    """
    moment_s = zlib.crc32(path.encode(errors="replace")) / (1 << 32) * INTERVAL_S
    return PAUSE_MIN_S + (moment_s - now_s - PAUSE_MIN_S) % INTERVAL_S
