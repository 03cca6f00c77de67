"""The messages between a node and its console worker.

For each request, the node creates a pair of sockets and passes one of them to the worker. It sends a `WorkerRequest`.
The worker answers with a `ReplyHead`, any number of DATA frames, and END; an ERROR frame can replace each of them. The
node cancels an operation by closing its socket.
"""

import asyncio
import struct
from enum import IntEnum
from typing import Literal, NamedTuple

import msgspec

from ottla.cluster.console.routes import ApiRequest
from ottla.cluster.settings.masking_rules import MaskingRule
from ottla.errors import ErrorCode, OttlaError

FRAME_BYTES_MAX = 16 << 20
_HEADER = struct.Struct("!BI")


class WorkerSettings(msgspec.Struct, frozen=True):
    """The settings of the node that its worker needs. The worker reads them from standard input."""

    log_level: str = "info"
    log_format: str = "text"
    memory_bytes_max: int = 1 << 30
    download_enable: bool = True
    masking_rules: list[MaskingRule] = []
    schema_registry_url: str = ""
    """May contain a password."""
    protobuf_descriptor_set: str = ""

    def __repr__(self) -> str:
        return "WorkerSettings()"


class NodeCertificate(msgspec.Struct, frozen=True):
    """The node's current certificate for its peers."""

    trusted_pem: bytes | None
    key_pem: bytes | None
    chain_pem: bytes | None
    migrates: bool
    """Whether some peers may still listen without TLS."""

    def __repr__(self) -> str:
        return "NodeCertificate()"


class PeerListener(msgspec.Struct, frozen=True):
    """The peer listener of a node."""

    node_id: int
    address: str
    tls_name: str
    """The name that its certificate must have."""


class PeerAccess(msgspec.Struct, frozen=True):
    """Everything that the worker needs to call peer listeners in the name of its node."""

    node_id: int
    cluster_id: str
    peers: list[PeerListener]
    certificate: NodeCertificate | None


class WorkerRequest(msgspec.Struct, frozen=True):
    """A request for the worker. Each has the current `PeerAccess`, so the worker follows new nodes and certificates."""

    request: ApiRequest
    access: PeerAccess
    protobuf_messages: dict[str, str] = {}
    """By topic. The worker cannot ask for them: a user who may read a topic need not be allowed to see its settings."""


class ReplyHead(msgspec.Struct, frozen=True):
    """Says what the DATA frames are: one JSON document, one JSON document for each event, or the parts of a file."""

    kind: Literal["json", "events", "download"]
    file_name: str = ""
    content_type: str = ""


class OperationFailure(msgspec.Struct, frozen=True):
    """The error of an operation."""

    message: str
    code: ErrorCode
    retriable: bool


class WorkerOperationError(OttlaError):
    """An operation of the worker has failed. It has the code of the original error, and so the same HTTP status."""

    def __init__(self, failure: OperationFailure) -> None:
        super().__init__(failure.message)
        self.code = failure.code
        self.retriable = failure.retriable


class WorkerFrameError(OttlaError):
    """A request or a reply is too large for a frame."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


class WorkerFrameKind(IntEnum):
    """The first byte of a frame."""

    REQUEST = 0
    HEAD = 1
    DATA = 2
    END = 3
    ERROR = 4


class WorkerFrame(NamedTuple):
    """One message."""

    kind: WorkerFrameKind
    payload: bytes = b""

    async def write_frame(self, writer: asyncio.StreamWriter) -> None:
        """Send the frame, and wait while the other side is behind. Raises WorkerFrameError, ConnectionError."""
        _check_size(len(self.payload))
        if writer.is_closing():
            raise ConnectionResetError("the socket is closed")
        writer.write(_HEADER.pack(self.kind, len(self.payload)) + self.payload)
        await writer.drain()


async def read_worker_frame(reader: asyncio.StreamReader) -> WorkerFrame:
    """Return the next frame. Raises WorkerFrameError, ConnectionError, and EOFError if the other side has ended."""
    kind, size = _HEADER.unpack(await reader.readexactly(_HEADER.size))
    _check_size(size)
    return WorkerFrame(WorkerFrameKind(kind), await reader.readexactly(size))


def _check_size(size: int) -> None:
    if size > FRAME_BYTES_MAX:
        raise WorkerFrameError(
            f"the console cannot transfer {size} bytes at once, only {FRAME_BYTES_MAX}: ask for less"
        )
