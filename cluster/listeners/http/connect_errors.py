"""Errors in the format of Connect's clients: https://connectrpc.com/docs/protocol#error-codes."""

from base64 import b64encode
from collections.abc import Iterable, Sequence
from typing import Any

import grpc
import msgspec
from google.protobuf import json_format
from google.protobuf.any_pb2 import Any as AnyMessage

from ottla.cluster.listeners.grpc.errors import status_code, status_of
from ottla.cluster.listeners.http.router import HttpResponse
from ottla.errors import OttlaError

STREAMS_NEED_GRPC = "for streams, Connect's clients need the gRPC protocol and the address of a gRPC listener"

# There is no entry for CANCELLED: a client that has disconnected gets no answer.
HTTP_STATUS = {
    grpc.StatusCode.UNKNOWN: 500,
    grpc.StatusCode.INVALID_ARGUMENT: 400,
    grpc.StatusCode.DEADLINE_EXCEEDED: 504,
    grpc.StatusCode.NOT_FOUND: 404,
    grpc.StatusCode.ALREADY_EXISTS: 409,
    grpc.StatusCode.PERMISSION_DENIED: 403,
    grpc.StatusCode.RESOURCE_EXHAUSTED: 429,
    grpc.StatusCode.FAILED_PRECONDITION: 400,
    grpc.StatusCode.ABORTED: 409,
    grpc.StatusCode.OUT_OF_RANGE: 400,
    grpc.StatusCode.UNIMPLEMENTED: 501,
    grpc.StatusCode.INTERNAL: 500,
    grpc.StatusCode.UNAVAILABLE: 503,
    grpc.StatusCode.DATA_LOSS: 500,
    grpc.StatusCode.UNAUTHENTICATED: 401,
}


def refused(error: OttlaError) -> HttpResponse:
    """Return the response for an error, with the same status and details as over gRPC."""
    status, code = status_of(error), status_code(error)
    return failure(code, status.message, HTTP_STATUS[code], details=status.details)


def failure(
    code: grpc.StatusCode,
    message: str,
    http_status: int,
    headers: Sequence[tuple[str, str]] = (),
    details: Iterable[AnyMessage] = (),
) -> HttpResponse:
    """Return an error response for Connect's clients, with any `http_status`."""
    body: dict[str, Any] = {"code": code.name.lower(), "message": message}
    if encoded := [_detail(detail) for detail in details]:
        body["details"] = encoded
    return HttpResponse(http_status, "application/json", [msgspec.json.encode(body) + b"\n"], headers)


def _detail(packed: AnyMessage) -> dict[str, Any]:
    """Encode one detail. `debug` has the same content in readable form."""
    debug = json_format.MessageToDict(packed)
    del debug["@type"]
    value = b64encode(packed.value).decode().rstrip("=")
    return {"type": packed.type_url.rpartition("/")[2], "value": value, "debug": debug}
