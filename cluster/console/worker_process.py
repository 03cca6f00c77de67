"""Runs the console worker (`ottla/console`) as a child process, and relays requests to it.

The worker decodes and searches records, so that hostile contents can neither block the node's event loop nor use up its
memory. It starts with the first request, and ends when it is idle. After repeated crashes it starts only after a pause.
Requests with a filter expression go to a second worker: an expression can exceed the limits of its process, which ends
all requests there.
"""

import asyncio
import math
import os
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import AsyncGenerator
from contextlib import aclosing, closing, suppress
from typing import TYPE_CHECKING
from urllib.parse import parse_qs

import msgspec

from ottla.cluster.console.routes import ApiRequest, Download, client_of
from ottla.cluster.console.worker_protocol import (
    NodeCertificate,
    OperationFailure,
    PeerAccess,
    PeerListener,
    RelayedError,
    ReplyHead,
    WorkerFrame,
    WorkerFrameKind,
    WorkerRequest,
    WorkerSettings,
    read_worker_frame,
)
from ottla.cluster.settings.endpoints import PEER
from ottla.cluster.settings.masking_rules import parse_masking_rules
from ottla.cluster.settings.memory_limit import memory_limit
from ottla.cluster.settings.node_config import NodeConfig
from ottla.concurrency import run_uncancelled
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.node_log import get_logger

if TYPE_CHECKING:
    from ottla.cluster.security.tls.peer_tls import PeerTls

log = get_logger("console")

REQUESTS_MAX = 64
REQUESTS_PER_CLIENT_MAX = 32
"""The limits of the HTTP layer do not suffice: they count a live stream as one request, whatever its paths."""
IDLE_S = 60.0
FIRST_REPLY_S = 120.0
RESTART_PAUSES_S = (0, 1, 2, 4, 8, 15, 30)
"""The pauses after the first failure of a worker and after further ones. A start takes about a second of CPU time."""
FAILURES_KEPT_S = 120.0
"""After this time without a failure, the pauses begin again with the first."""
MEMORY_BYTES_MIN = 256 << 20
"""The limit also counts the stacks of gRPC's threads, of which they use little."""
MEMORY_BYTES_MAX = 1 << 30


class WorkerUnavailableError(OttlaError):
    """The worker has ended, cannot start, or does not answer."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class WorkerBusyError(OttlaError):
    """The worker already runs as many operations as it may."""

    code = ErrorCode.THROTTLING_QUOTA_EXCEEDED
    retriable = True


class ConsoleWorker:
    """Relays the requests of one node. Call `close_worker` when the node stops."""

    def __init__(self, config: NodeConfig, metadata: Metadata, peer_tls: "PeerTls | None") -> None:
        self._node_id = config.node_id
        self._metadata = metadata
        self._peer_tls = peer_tls
        settings = _settings_of(config)
        self._general = _WorkerSlot(config.node_id, settings)
        self._for_filters = _WorkerSlot(config.node_id, settings)

    async def relay(self, request: ApiRequest) -> bytes | AsyncGenerator[bytes, None] | Download:
        """Return an operation's JSON, a generator of the JSON of its events, or its file.

        The caller must close a generator, which cancels the operation. Raises OttlaError, and so do the generators.
        """
        payloads = self._exchange(request)
        head = msgspec.json.decode(await anext(payloads), type=ReplyHead)
        if head.kind == "events":
            return payloads
        if head.kind == "download":
            return Download(head.file_name, head.content_type, payloads)
        async with aclosing(payloads):
            return await anext(payloads)

    async def close_worker(self) -> None:
        """End the processes, and refuse further requests."""
        await self._general.close_slot()
        await self._for_filters.close_slot()

    async def _exchange(self, request: ApiRequest) -> AsyncGenerator[bytes, None]:
        """Yield the head of the reply, then its data."""
        slot = self._for_filters if "filter" in parse_qs(request.query) else self._general
        slot.begin_request(client_of(request.caller))
        try:
            message = msgspec.json.encode(WorkerRequest(request, self._peer_access()))
            reader, writer = await (await slot.running_process()).open_connection()
            with closing(writer):
                async with asyncio.timeout(FIRST_REPLY_S):
                    await WorkerFrame(WorkerFrameKind.REQUEST, message).write_frame(writer)
                    frame = await read_worker_frame(reader)
                while frame.kind is not WorkerFrameKind.END:
                    if frame.kind is WorkerFrameKind.ERROR:
                        raise RelayedError(msgspec.json.decode(frame.payload, type=OperationFailure))
                    yield frame.payload
                    frame = await read_worker_frame(reader)
        except TimeoutError:
            raise WorkerUnavailableError(
                f"the console worker of node {self._node_id} has not answered in {FIRST_REPLY_S:.0f} s: check "
                f"whether the action has taken effect before you try again"
            ) from None
        except (EOFError, OSError) as error:
            reason = (
                "it has ended, perhaps at its limit for memory or CPU time"
                if isinstance(error, EOFError | ConnectionError)
                else str(error)
            )
            raise WorkerUnavailableError(
                f"the console worker of node {self._node_id} has failed ({reason}): try again; the node's log "
                f"may say more"
            ) from None
        finally:
            slot.end_request(client_of(request.caller))

    def _peer_access(self) -> PeerAccess:
        """List this node first and fenced nodes last: the SDK tries them in this order."""
        image, tls, own = self._metadata.image, self._peer_tls, self._node_id
        peers = [
            PeerListener(each.node_id, f"{found.host}:{found.port}", tls.name_of(each.node_id) if tls else "")
            for each in sorted(image.brokers.values(), key=lambda each: (each.fenced, each.node_id != own))
            if (found := each.listeners.get(PEER)) is not None
        ]
        if not peers:
            raise WorkerUnavailableError(f"node {own} has not joined its cluster yet: wait, or use another node")
        certificate = None
        if tls is not None:
            keys = tls.key_material
            certificate = NodeCertificate(keys.trusted_pem, keys.key_pem, keys.chain_pem, tls.migrates)
        return PeerAccess(own, image.cluster_id, peers, certificate)


class _RestartBackoff:
    """Keeps a worker that fails again and again from using up the node's processor."""

    def __init__(self) -> None:
        self.failures = 0
        self._failed_s = 0.0

    def note_failure(self) -> None:
        now_s = asyncio.get_running_loop().time()
        self.failures = self.failures + 1 if now_s - self._failed_s < FAILURES_KEPT_S else 1
        self._failed_s = now_s

    @property
    def pause_left_s(self) -> float:
        if not self.failures:
            return 0
        return max(self._failed_s + RESTART_PAUSES_S[: self.failures][-1] - asyncio.get_running_loop().time(), 0)


class _WorkerSlot:
    """Has a process while there are requests, and for IDLE_S after the last one."""

    def __init__(self, node_id: int, settings: WorkerSettings) -> None:
        self._node_id = node_id
        self._settings = settings
        self._process: _WorkerChild | None = None
        self._starting = asyncio.Lock()
        self._backoff = _RestartBackoff()
        self._requests = Counter[str]()
        self._idle_timer: asyncio.TimerHandle | None = None
        self._is_closed = False

    def begin_request(self, client: str) -> None:
        if self._requests[client] >= REQUESTS_PER_CLIENT_MAX:
            raise WorkerBusyError(
                f"{client} already runs {REQUESTS_PER_CLIENT_MAX} operations on node {self._node_id}: close some tabs"
            )
        if self._requests.total() >= REQUESTS_MAX:
            raise WorkerBusyError(
                f"the console of node {self._node_id} already runs {REQUESTS_MAX} operations: close some tabs, "
                f"or use another node"
            )
        self._requests[client] += 1
        if self._idle_timer is not None:
            self._idle_timer.cancel()

    def end_request(self, client: str) -> None:
        self._requests -= Counter([client])
        if not self._requests and self._process is not None and not self._is_closed:
            self._idle_timer = asyncio.get_running_loop().call_later(IDLE_S, self._process.kill_child)

    async def running_process(self) -> "_WorkerChild":
        async with self._starting:
            if self._is_closed:
                raise WorkerUnavailableError(f"node {self._node_id} is stopping: use another one")
            if self._process is None or not self._process.is_usable:
                if pause_s := math.ceil(self._backoff.pause_left_s):
                    raise WorkerUnavailableError(
                        f"the console worker of node {self._node_id} has failed {self._backoff.failures} times: try "
                        f"again in {pause_s} s, or use another node; the node's log may say more"
                    )
                await run_uncancelled(self._start_process())
            assert self._process is not None
            return self._process

    async def _start_process(self) -> None:
        try:
            self._process = _WorkerChild(*await asyncio.to_thread(_spawn, self._settings), self._backoff)
        except OSError:
            self._backoff.note_failure()
            raise

    async def close_slot(self) -> None:
        self._is_closed = True
        async with self._starting:
            if self._idle_timer is not None:
                self._idle_timer.cancel()
            if self._process is not None:
                await self._process.kill_and_wait()


class _WorkerChild:
    """One process. Each side notices the end of the other when the control socket closes."""

    def __init__(self, process: subprocess.Popen[bytes], control: socket.socket, backoff: _RestartBackoff) -> None:
        self._backoff = backoff
        self._process = process
        self._control = control
        self._ended = asyncio.Event()
        self.is_usable = True
        control.setblocking(False)
        asyncio.get_running_loop().add_reader(control, self._reap)

    async def open_connection(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        ours, theirs = socket.socketpair()
        try:
            with theirs:
                socket.send_fds(self._control, [b"."], [theirs.fileno()])
        except OSError:
            ours.close()
            raise
        return await asyncio.open_unix_connection(sock=ours)

    def kill_child(self) -> None:
        if self.is_usable:
            self.is_usable = False
            self._process.kill()

    async def kill_and_wait(self) -> None:
        self.kill_child()
        await self._ended.wait()

    def _reap(self) -> None:
        """The kernel closes the socket after it has freed the memory of the process, so the wait is short."""
        asyncio.get_running_loop().remove_reader(self._control)
        self._control.close()
        was_expected = not self.is_usable
        self.kill_child()
        status = self._process.wait()
        if not was_expected:
            self._backoff.note_failure()
            log.warning("the console worker has ended; a later request starts a new one", status=status)
        self._ended.set()


def _settings_of(config: NodeConfig) -> WorkerSettings:
    return WorkerSettings(
        config.log_level,
        config.log_format,
        min(max((memory_limit() or 4 * MEMORY_BYTES_MAX) // 4, MEMORY_BYTES_MIN), MEMORY_BYTES_MAX),
        config.console_download_enable,
        parse_masking_rules(config.console_masking_rules),
        config.console_schema_registry_url.reveal(),
    )


def _spawn(settings: WorkerSettings) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start a worker that inherits only its control socket and standard error. Raises OSError."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OTTLA_")}
    environment |= {"PYTHONPATH": os.pathsep.join(sys.path), "MALLOC_ARENA_MAX": "2"}
    ours, theirs = socket.socketpair()
    with theirs:
        command = [sys.executable, "-P", "-m", "ottla.console", str(theirs.fileno())]
        try:
            process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                env=environment,
                pass_fds=[theirs.fileno()],
                process_group=0,
            )
        except OSError:
            ours.close()
            raise
    assert process.stdin is not None
    # If the worker has already ended, its control socket reports that.
    with suppress(BrokenPipeError), process.stdin:
        process.stdin.write(msgspec.json.encode(settings))
    return process, ours
