"""The operations that read many records: search, tail and download."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager

from ottla.client.cluster_view import ClusterView
from ottla.client.consumer import Consumer
from ottla.client.errors import NoBrokerError
from ottla.cluster.console.routes import Download, route
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.security.caller import Caller
from ottla.common.commands import command_line
from ottla.console_worker.messages.labeled_records import AbortedRecord, PendingRecord
from ottla.console_worker.messages.record_files import FILES, CsvFile, DecodedFile
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.console_worker.messages.record_viewer import PREVIEW, RecordView, RecordViewer
from ottla.console_worker.messages.requests import (
    AT_THE_END,
    MessageDownloadRequest,
    MessageRange,
    MessageSearchEvent,
    MessageSearchRequest,
    MessageSelection,
    MessageTailEvent,
    encode_positions,
)
from ottla.console_worker.messages.topic_scan import TopicScan
from ottla.console_worker.messages.topic_tail import TopicTail
from ottla.errors import ErrorCode, OttlaError
from ottla.records.key_partition import partition_for_key

READERS_MAX, READERS_PER_CALLER_MAX = 16, 8
PROGRESS_S = 0.25
SEARCH_S_MAX = 600.0
CHUNK_BYTES = 256 << 10
TAIL_BUFFER_BYTES = 1 << 20
CONNECT_S = 5.0


class TooManyReadersError(OttlaError):
    """The worker already runs as many searches, tails and downloads as it may."""

    code = ErrorCode.THROTTLING_QUOTA_EXCEEDED


class DownloadRefusedError(OttlaError):
    """Downloads are switched off, or one cannot be completed."""

    code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


class MessageSearchOperations:
    """Reads topics without a group, with the caller's right to READ them."""

    def __init__(self, bootstrap: Sequence[str], viewer: RecordViewer, settings: WorkerSettings) -> None:
        self._bootstrap = bootstrap
        self._viewer = viewer
        self._may_download = settings.download_enable
        self._readers = Counter[Caller]()

    @route("GET", "/topics/{topic}/messages")
    async def search_messages(
        self, caller: Caller, request: MessageSearchRequest
    ) -> AsyncGenerator[MessageSearchEvent]:
        """Search a topic, and report matches and progress. It ends at the limit, at the end, or after ten minutes."""
        loop = asyncio.get_running_loop()
        matcher = RecordMatcher(request, self._viewer)
        yield_budget = YieldBudget()
        async with self._open_scan(caller, request, matcher) as scan:
            deadline_s = loop.time() + SEARCH_S_MAX
            left, extent = request.limit, scan.extent
            is_over = False
            while not is_over:
                views: list[RecordView] = []
                next_event_s = loop.time() + PROGRESS_S
                while not is_over and loop.time() < next_event_s:
                    for record in await scan.take_matches(left):
                        views.append(await self._viewer.view_record(record, PREVIEW, request.format))
                        left -= 1
                        await yield_budget.pause()
                    is_over = scan.is_finished or not left or loop.time() > deadline_s
                yield MessageSearchEvent(
                    records=views,
                    read=scan.total - scan.unread,
                    total=scan.total,
                    partition_count=extent.partition_count,
                    partitions=sorted(extent.ends),
                    key_partition=partition_for_key(request.key.encode(), extent.partition_count)
                    if request.key
                    else None,
                    positions=encode_positions(scan.positions),
                    ends=encode_positions(extent.ends | dict.fromkeys(extent.offline, AT_THE_END)),
                    problems=matcher.problems,
                    may_download=self._may_download,
                    offline=extent.offline,
                    unsearched=extent.unsearched,
                )

    @route("GET", "/topics/{topic}/messages/tail")
    async def tail_messages(self, caller: Caller, request: MessageSelection) -> AsyncGenerator[MessageTailEvent]:
        """Report the new matches of a topic four times a second, without end."""
        with self._count_reader(caller):
            consumer = Consumer(
                self._bootstrap, max_buffer_bytes=TAIL_BUFFER_BYTES, max_block_s=CONNECT_S, resolve_claim_checks=False
            )
            view = ClusterView(self._bootstrap)
            tail = TopicTail(consumer, view, request, self._viewer)
            async with consumer, _closing(view):
                await tail.start_tail()
                while True:
                    yield await tail.next_event()

    @route("GET", "/topics/{topic}/messages/download")
    async def download_messages(self, caller: Caller, request: MessageDownloadRequest) -> Download:
        """Return the matches of a search as JSON lines or CSV. The download waits for open transactions, up to their
        timeout. It fails if one does not end, if a partition has no leader, or if a record is unreadable.
        """
        if not self._may_download:
            raise DownloadRefusedError(
                "downloads are switched off (console.download.enable): use "
                f"`{command_line('ottla consume {}', request.topic)}`"
            )
        file = FILES[request.file_format](self._viewer, request.format)
        return Download(f"{request.topic}.{file.ending}", file.content_type, self._chunks(caller, request, file))

    async def _chunks(
        self, caller: Caller, request: MessageDownloadRequest, file: CsvFile | DecodedFile
    ) -> AsyncGenerator[bytes]:
        matcher = RecordMatcher(request, self._viewer)
        yield_budget = YieldBudget()
        async with self._open_scan(caller, request, matcher) as scan:
            if offline := scan.extent.offline:
                raise NoBrokerError(
                    f"the file would lack records, because {request.topic}-{offline[0]} has no leader: try again "
                    "later, or choose another partition"
                )
            transactions = await scan.open_transactions()
            if transactions.first_offsets:
                # The wait may be longer than a response may take to begin.
                yield b""
                await transactions.wait()
            left = request.limit
            chunk = bytearray(file.first_line)
            while True:
                for record in await scan.take_matches(left):
                    # A file has no labels, so it has only committed records.
                    if type(record) is AbortedRecord:
                        continue
                    if type(record) is PendingRecord:
                        raise DownloadRefusedError(
                            "the file would lack records, because a leader has changed: try again"
                        )
                    await self._viewer.load_schemas(record)
                    chunk += file.encode_line(record)
                    left -= 1
                    await yield_budget.pause()
                if matcher.problems.unreadable:
                    reason = matcher.problems.unreadable_reason
                    raise DownloadRefusedError(f"the file would lack records ({reason}): choose other offsets")
                # An empty chunk lets the response begin although nothing has matched yet.
                for start in range(0, len(chunk) or 1, CHUNK_BYTES):
                    yield bytes(chunk[start : start + CHUNK_BYTES])
                chunk.clear()
                if scan.is_finished or not left:
                    return

    @asynccontextmanager
    async def _open_scan(
        self, caller: Caller, request: MessageRange, matcher: RecordMatcher
    ) -> AsyncIterator[TopicScan]:
        with self._count_reader(caller):
            async with _closing(ClusterView(self._bootstrap)) as view:
                yield await TopicScan.open_scan(view, request, matcher)

    @contextmanager
    def _count_reader(self, caller: Caller) -> Iterator[None]:
        if self._readers.total() >= READERS_MAX or self._readers[caller] >= READERS_PER_CALLER_MAX:
            raise TooManyReadersError(
                f"this node runs at most {READERS_MAX} searches, tails and downloads at once, and "
                f"{READERS_PER_CALLER_MAX} for each user: stop one, or use another node"
            )
        self._readers += Counter([caller])
        try:
            yield
        finally:
            self._readers -= Counter([caller])


@asynccontextmanager
async def _closing(view: ClusterView) -> AsyncIterator[ClusterView]:
    try:
        yield view
    finally:
        await view.close()
