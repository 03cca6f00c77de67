"""Request-reply over topics, with the headers of Spring's ReplyingKafkaTemplate."""

import asyncio
import logging
import uuid
from typing import Any

from ottla.app.handlers.errors import NoReplyError, ReplyError
from ottla.app.ports import ClusterPort
from ottla.app.replies import CORRELATION, FAILURE, REPLY_PARTITION, REPLY_TOPIC
from ottla.app.value_publisher import ValuePublisher
from ottla.client.claim_checks.claim_check import has_claim_check
from ottla.common.concurrency import wait_for_futures
from ottla.payloads.decoding import Decoder
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.outage import through_outages

log = logging.getLogger("ottla")

FIRST_PARTITION = bytes(4)


class RequestReply:
    """Sends requests and receives the replies on a topic of the group. Each worker reads this topic from its first
    request on.
    """

    def __init__(self, cluster: ClusterPort, group: str, publisher: ValuePublisher) -> None:
        self._cluster = cluster
        self._publisher = publisher
        self._topic = topic_names.replies(group)
        self._open: dict[bytes, asyncio.Future[Record]] = {}
        self._beginning = asyncio.Lock()
        self._next = 0
        self._reading: asyncio.Task[None] | None = None

    async def call(self, topic: str, value: Any, key: bytes | str | None, decoder: Decoder, timeout_s: float) -> Any:
        """Send a request and return its reply. Raises NoReplyError, ReplyError, PayloadError and ClaimCheckError."""
        async with self._beginning:
            if self._reading is None or self._reading.done():
                await self._open_reply_topic()
        correlation_id = uuid.uuid4().bytes
        pending = self._open[correlation_id] = asyncio.get_running_loop().create_future()
        headers = [
            (REPLY_TOPIC, self._topic.encode()),
            (REPLY_PARTITION, FIRST_PARTITION),
            (CORRELATION, correlation_id),
        ]
        try:
            async with asyncio.timeout(timeout_s):
                await self._publisher.publish(topic, value, key, headers, ttl=max(timeout_s, 0.001), is_request=True)
                reply = await pending
                if failure := dict(reply.headers).get(FAILURE):
                    raise ReplyError(f"the request to {topic} has failed: {failure.decode(errors='replace')}")
                data = reply.value
                if has_claim_check(reply):
                    data, _ = await self._cluster.large_values.store.download(self._topic, reply)
                return await decoder.decode(data)
        except TimeoutError:
            raise NoReplyError(
                f"no reply to the request to {topic} within {timeout_s:g} s; a handler with listen(..., reply=True) "
                "replies with its return value"
            ) from None
        finally:
            del self._open[correlation_id]

    async def stop(self) -> None:
        """Stop reading replies."""
        if self._reading is not None:
            self._reading.cancel()
            await wait_for_futures([self._reading])

    async def _open_reply_topic(self) -> None:
        await self._cluster.make_topic(self._topic, None)
        self._next = await self._cluster.logs.end(self._topic, 0)
        work = through_outages(f"replies in {self._topic} cannot be read", self._read)
        # No task group: an error fails only the open requests, not the app. `stop` awaits the task.
        self._reading = asyncio.create_task(work)  # noqa: TID251
        self._reading.add_done_callback(self._fail_open_requests)

    def _fail_open_requests(self, reading: asyncio.Task[None]) -> None:
        """Raise the reader's error in the requests that wait. The next request starts a new reader."""
        error = None if reading.cancelled() else reading.exception()
        if error is None:
            return
        log.error("replies in %s cannot be read: %r", self._topic, error)
        for waiting in self._open.values():
            if not waiting.done():
                waiting.set_exception(error)

    async def _read(self) -> None:
        tail = self._cluster.logs.follow(self._topic, 0, self._next)
        try:
            while True:
                for record in await tail.read():
                    self._next = record.offset + 1
                    correlation_id = dict(record.headers).get(CORRELATION)
                    # The topic also contains replies to other members of the group.
                    waiting = self._open.get(correlation_id or b"")
                    if waiting is not None and not waiting.done():
                        waiting.set_result(record)
        finally:
            tail.close()
