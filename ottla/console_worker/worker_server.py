"""Answers the requests that the node passes on, each in its own task and in the name of its caller."""

import asyncio
import os
import signal
import socket
from collections.abc import AsyncGenerator
from contextlib import aclosing, closing, suppress

import msgspec

from ottla.client.channels import CHANNELS
from ottla.cluster.console.routes import PREFIX, ApiRoutes, Download
from ottla.cluster.console.worker_protocol import (
    OperationFailure,
    ReplyHead,
    WorkerFrame,
    WorkerFrameKind,
    WorkerRequest,
    WorkerSettings,
    read_worker_frame,
)
from ottla.common.concurrency import run_until_first_ends
from ottla.common.node_log import get_logger
from ottla.console_worker.forwarding import ForwardingChannels, PeerConnections
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.operations import worker_operations
from ottla.errors import ErrorCode, OttlaError, first_error
from ottla.kraft.metadata.errors import ResourceNotFoundError

log = get_logger("console")

BLOCKED_CPU_S = 5.0
"""The kernel ends a worker that uses this much CPU time without returning to its event loop."""
WATCHDOG_PAUSE_S = 0.5


class WorkerServer:
    """Serves one node."""

    def __init__(self, settings: WorkerSettings) -> None:
        self._connections = PeerConnections()
        self._viewer = RecordViewer(settings)
        self._routes = ApiRoutes(worker_operations(self._connections.bootstrap, settings, self._viewer))

    async def serve_requests(self, control: socket.socket) -> None:
        """Accept the sockets that the node passes. End the process as soon as the node has ended."""
        control.setblocking(False)
        readable = asyncio.Event()
        asyncio.get_running_loop().add_reader(control, readable.set)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_run_watchdog())
            while True:
                await readable.wait()
                readable.clear()
                with suppress(BlockingIOError):
                    message, descriptors, _, _ = socket.recv_fds(control, 1, 1)
                    if not message:
                        # Nobody is left to receive the results, and the cleanup of an operation could wait for long.
                        os._exit(0)
                    for descriptor in descriptors:
                        tasks.create_task(self._serve_connection(socket.socket(fileno=descriptor)))

    async def _serve_connection(self, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_unix_connection(sock=connection)
        # These errors mean that the node has cancelled the request.
        with closing(writer), suppress(EOFError, ConnectionError):
            message = msgspec.json.decode((await read_worker_frame(reader)).payload, type=WorkerRequest)
            await run_until_first_ends(self._answer(message, writer), _wait_for_close(reader))

    async def _answer(self, message: WorkerRequest, writer: asyncio.StreamWriter) -> None:
        try:
            await self._run_operation(message, writer)
        except Exception as error:
            if writer.is_closing():
                return
            failure = _failure_of(error)
            if failure is None:
                log.exception("a console operation has failed", path=message.request.path)
                text = f"the operation has failed with {type(error).__name__}: the node's log has the details"
                failure = OperationFailure(text, ErrorCode.UNKNOWN_SERVER_ERROR, retriable=False)
            await WorkerFrame(WorkerFrameKind.ERROR, msgspec.json.encode(failure)).write_frame(writer)
        else:
            await WorkerFrame(WorkerFrameKind.END).write_frame(writer)

    async def _run_operation(self, message: WorkerRequest, writer: asyncio.StreamWriter) -> None:
        request = message.request
        call = self._routes.find_call(request)
        if call is None:
            raise ResourceNotFoundError(
                f"there is no operation {request.method} {PREFIX}{request.path[:200]}: {PREFIX}/openapi.json lists them"
            )
        await self._connections.use_access(message.access)
        await self._viewer.messages.use_names(message.protobuf_messages)
        CHANNELS.set(ForwardingChannels(self._connections, request.caller))
        result = await call.call_operation()
        if isinstance(result, Download):
            await _send_stream(ReplyHead("download", result.file_name, result.content_type), result.chunks, writer)
        elif isinstance(result, msgspec.Struct):
            await WorkerFrame(WorkerFrameKind.HEAD, msgspec.json.encode(ReplyHead("json"))).write_frame(writer)
            await _send_data(result, writer)
        else:
            await _send_stream(ReplyHead("events"), result, writer)


async def _send_stream(
    head: ReplyHead, parts: AsyncGenerator[bytes | msgspec.Struct], writer: asyncio.StreamWriter
) -> None:
    """Send the head after the first part is ready, so that an early error still decides the HTTP status."""
    async with aclosing(parts):
        part = await anext(parts, None)
        await WorkerFrame(WorkerFrameKind.HEAD, msgspec.json.encode(head)).write_frame(writer)
        while part is not None:
            await _send_data(part, writer)
            part = await anext(parts, None)


async def _send_data(part: bytes | msgspec.Struct, writer: asyncio.StreamWriter) -> None:
    payload = part if isinstance(part, bytes) else msgspec.json.encode(part)
    await WorkerFrame(WorkerFrameKind.DATA, payload).write_frame(writer)


async def _wait_for_close(reader: asyncio.StreamReader) -> None:
    await reader.read(1)


def _failure_of(error: BaseException) -> OperationFailure | None:
    """Return the error for the user; None for a bug."""
    error = first_error(error)
    return OperationFailure(str(error), error.code, error.retriable) if isinstance(error, OttlaError) else None


async def _run_watchdog() -> None:
    """Keep restarting a timer whose signal ends the process. That also works while a library holds Python's lock."""
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    while True:
        signal.setitimer(signal.ITIMER_PROF, BLOCKED_CPU_S)
        await asyncio.sleep(WATCHDOG_PAUSE_S)
