"""Runs the console worker (`ottla/console_worker`) as a child process, and passes requests to it.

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
from signal import SIGKILL
from typing import TYPE_CHECKING
from urllib.parse import parse_qs

import msgspec

from ottla.cluster.console.routes import ApiRequest, Download, client_of
from ottla.cluster.console.worker_protocol import (
    NodeCertificate,
    OperationFailure,
    PeerAccess,
    PeerListener,
    ReplyHead,
    WorkerFrame,
    WorkerFrameKind,
    WorkerOperationError,
    WorkerRequest,
    WorkerSettings,
    read_worker_frame,
)
from ottla.cluster.settings.cgroup_limits import memory_limit
from ottla.cluster.settings.endpoints import PEER
from ottla.cluster.settings.masking_rules import parse_masking_rules
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.child_process import ChildProcess, RestartBackoff
from ottla.common.concurrency import run_uncancelled
from ottla.common.node_log import get_logger
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.config_definitions import PROTOBUF_MESSAGE_KEY
from ottla.kraft.metadata_cache import Metadata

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
BACKOFF_RESET_S = 120.0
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
    """Passes the requests of one node to its worker. Call `close` when the node stops."""

    def __init__(self, config: NodeConfig, metadata: Metadata, peer_tls: PeerTls | None) -> None:
        self._node_id = config.node_id
        self._metadata = metadata
        self._peer_tls = peer_tls
        settings = _settings_of(config)
        self._general = _WorkerSlot(config.node_id, settings)
        self._for_filters = _WorkerSlot(config.node_id, settings)

    async def call_worker(self, request: ApiRequest) -> bytes | AsyncGenerator[bytes] | Download:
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

    async def close(self) -> None:
        """End the processes, and refuse further requests."""
        await self._general.close()
        await self._for_filters.close()

    async def _exchange(self, request: ApiRequest) -> AsyncGenerator[bytes]:
        """Yield the head of the reply, then its data."""
        slot = self._for_filters if "filter" in parse_qs(request.query) else self._general
        slot.begin_request(client_of(request.caller))
        try:
            message = msgspec.json.encode(WorkerRequest(request, self._peer_access(), self._protobuf_messages()))
            reader, writer = await slot.open_connection()
            with closing(writer):
                async with asyncio.timeout(FIRST_REPLY_S):
                    await WorkerFrame(WorkerFrameKind.REQUEST, message).write_frame(writer)
                    frame = await read_worker_frame(reader)
                while frame.kind is not WorkerFrameKind.END:
                    if frame.kind is WorkerFrameKind.ERROR:
                        raise WorkerOperationError(msgspec.json.decode(frame.payload, type=OperationFailure))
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

    def _protobuf_messages(self) -> dict[str, str]:
        configs = self._metadata.image.configs.items()
        return {resource.name: name for resource, values in configs if (name := values.get(PROTOBUF_MESSAGE_KEY))}

    def _peer_access(self) -> PeerAccess:
        """List this node first and fenced nodes last: the SDK tries them in this order."""
        image, tls, own = self._metadata.image, self._peer_tls, self._node_id
        peers = [
            PeerListener(broker.node_id, f"{listener.host}:{listener.port}", tls.name_of(broker.node_id) if tls else "")
            for broker in sorted(image.brokers.values(), key=lambda broker: (broker.fenced, broker.node_id != own))
            if (listener := broker.listeners.get(PEER)) is not None
        ]
        if not peers:
            raise WorkerUnavailableError(f"node {own} has not joined its cluster yet: wait, or use another node")
        certificate = None
        if tls is not None:
            keys = tls.key_material
            certificate = NodeCertificate(keys.trusted_pem, keys.key_pem, keys.chain_pem, tls.migrates)
        return PeerAccess(own, image.cluster_id, peers, certificate)


class _WorkerSlot:
    """Has a process while there are requests, and for IDLE_S after the last one."""

    def __init__(self, node_id: int, settings: WorkerSettings) -> None:
        self._node_id = node_id
        self._settings = settings
        self._process: ChildProcess | None = None
        self._starting = asyncio.Lock()
        self._backoff = RestartBackoff(RESTART_PAUSES_S, BACKOFF_RESET_S)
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
            self._idle_timer = asyncio.get_running_loop().call_later(IDLE_S, self._process.send_signal, SIGKILL)

    async def open_connection(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        control = (await self.running_process()).connection
        node_end, worker_end = socket.socketpair()
        try:
            with worker_end:
                socket.send_fds(control, [b"."], [worker_end.fileno()])
        except OSError:
            node_end.close()
            raise
        return await asyncio.open_unix_connection(sock=node_end)

    async def running_process(self) -> ChildProcess:
        async with self._starting:
            if self._is_closed:
                raise WorkerUnavailableError(f"node {self._node_id} is stopping: use another one")
            if self._process is not None and not self._process.was_stopped:
                return self._process
            if (pause_s := math.ceil(self._backoff.restart_at_s - asyncio.get_running_loop().time())) > 0:
                raise WorkerUnavailableError(
                    f"the console worker of node {self._node_id} has failed "
                    f"{counted(self._backoff.failures, 'time')}: try again in {pause_s} s, or use another node; the "
                    "node's log may say more"
                )
            return await run_uncancelled(self._start_process())

    async def _start_process(self) -> ChildProcess:
        try:
            process = self._process = await asyncio.to_thread(_spawn, self._settings)
        except OSError:
            self._backoff.note_failure(asyncio.get_running_loop().time())
            raise
        process.exit_code().add_done_callback(lambda code: self._process_ended(process, code.result()))
        return process

    def _process_ended(self, process: ChildProcess, code: int) -> None:
        process.connection.close()
        if not process.was_stopped:
            self._process = None
            self._backoff.note_failure(asyncio.get_running_loop().time())
            log.warning("the console worker has ended; a later request starts a new one", status=code)

    async def close(self) -> None:
        self._is_closed = True
        async with self._starting:
            if self._idle_timer is not None:
                self._idle_timer.cancel()
            if self._process is not None:
                await self._process.stop(SIGKILL)


def _settings_of(config: NodeConfig) -> WorkerSettings:
    return WorkerSettings(
        config.log_level,
        config.log_format,
        min(max((memory_limit() or 4 * MEMORY_BYTES_MAX) // 4, MEMORY_BYTES_MIN), MEMORY_BYTES_MAX),
        config.console_download_enable,
        parse_masking_rules(config.console_masking_rules),
        config.console_schema_registry_url.reveal(),
        config.console_protobuf_descriptor_set,
    )


def _spawn(settings: WorkerSettings) -> ChildProcess:
    """Start a worker that inherits only its control socket and standard error. Raises OSError."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OTTLA_")}
    environment |= {"PYTHONPATH": os.pathsep.join(sys.path), "MALLOC_ARENA_MAX": "2"}
    process = ChildProcess.spawn("-P", "-m", "ottla.console_worker", stdout=subprocess.DEVNULL, env=environment)
    # If the worker has already ended, its exit code reports that.
    with suppress(ConnectionError):
        process.connection.sendall(msgspec.json.encode(settings) + b"\n")
    process.connection.setblocking(False)
    return process
