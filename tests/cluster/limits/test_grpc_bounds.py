"""An oversized request is rejected before it has any effect."""

import asyncio
import gc
import weakref
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import grpc
import grpc.aio
import pytest
from google.protobuf.message import Message

from ottla.cluster.grpc_server.method_handlers import find_handler, function_of
from ottla.cluster.limits.request_bounds import ENTRIES_MAX, TEXT_BYTES_MAX, TOTAL_ENTRIES_MAX
from ottla.cluster.listeners.grpc.logins import AnonymousLogins
from ottla.cluster.listeners.grpc.registration import rpc_handlers
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import admin_pb2, groups_pb2
from ottla.v1 import log_pb2 as pb
from tests.support.dispatchers import open_dispatcher


class Context:
    """Records how the call was aborted."""

    code: grpc.StatusCode | None = None
    details = ""
    request = b""

    def peer(self) -> str:
        return "ipv4:127.0.0.1:50000"

    async def read(self) -> bytes:
        return self.request

    async def abort(self, code: grpc.StatusCode, details: str, _metadata: object) -> None:
        self.code, self.details = code, details
        raise grpc.aio.AbortError


def serve(request: Message, handler: object, context: Context) -> Any:
    """Return the coroutine that a server runs for a request."""
    name, context.request = request.DESCRIPTOR.name.removesuffix("Request"), request.SerializeToString()
    handlers = rpc_handlers([SimpleNamespace(**{name: handler})], open_dispatcher(), AnonymousLogins("GRPC"))
    return function_of(find_handler(handlers, METHODS[name].path))(None, context)


def ask(entries: int, context: Context) -> int:
    request = pb.ListOffsetsRequest(queries=[pb.OffsetQuery()] * entries)
    echo = asyncio.run(serve(request, AsyncMock(side_effect=lambda read, _: read), context))
    return len(echo.queries)


def test_requests_within_the_limits_are_served() -> None:
    assert ask(ENTRIES_MAX, Context()) == ENTRIES_MAX


def test_a_request_above_a_limit_is_rejected_by_name() -> None:
    context = Context()
    with pytest.raises(grpc.aio.AbortError):
        ask(ENTRIES_MAX + 1, context)
    assert context.code is grpc.StatusCode.INVALID_ARGUMENT
    assert "ListOffsetsRequest.queries has 10001 entries" in context.details


def refusal(request: Message) -> str:
    context = Context()
    try:
        asyncio.run(serve(request, AsyncMock(return_value=pb.ProduceResponse()), context))
    except grpc.aio.AbortError:
        return context.details
    return "served"


def test_strings_have_kafkas_length_limit() -> None:
    """A group with a longer name could not be encoded, so every heartbeat raised struct.error."""
    longest = "é" * (TEXT_BYTES_MAX // 2)
    member = groups_pb2.LeavingMember(member_id=longest)
    request = groups_pb2.LeaveGroupRequest(group_id=longest, members=[member])
    assert refusal(request) == "served"
    member.member_id += "é"
    request = groups_pb2.LeaveGroupRequest(group_id=longest, members=[member])
    assert "LeavingMember.member_id has 32768 bytes" in refusal(request)
    change = admin_pb2.ConfigChange(set={"k": longest + "é"})
    assert "has 32768 bytes" in refusal(admin_pb2.AlterConfigsRequest(changes=[change]))


def test_lists_within_lists_are_bounded_together() -> None:
    assignment = admin_pb2.ReplicaAssignment(broker_ids=[1] * (TOTAL_ENTRIES_MAX // 10))
    request = admin_pb2.CreatePartitionsRequest(assignments=[assignment] * 9)
    assert refusal(request) == "served"
    request.assignments.append(assignment)
    assert f"more than {TOTAL_ENTRIES_MAX} entries in total" in refusal(request)


def test_the_bounds_do_not_limit_record_size() -> None:
    header = pb.Header(key="k" * 2 * TEXT_BYTES_MAX)
    record = pb.Record(headers=[header])
    assert refusal(pb.ProduceRequest(partitions=[pb.PartitionProduce(records=[record])])) == "served"


@pytest.mark.parametrize("request_type", [pb.ProduceRequest, pb.StreamProduceRequest])
def test_an_aborted_call_leaves_nothing_to_the_garbage_collector(request_type: type[Message]) -> None:
    """gRPC keeps the exception in the call's context. Each refused request of 20 MB stayed in memory for an hour."""

    async def refuse(*_: object) -> None:
        # Like the handlers of streams, this frame refers to its error.
        error = InvalidRequestError("no")
        raise error

    class Keeping(Context):
        """Keeps the exception, as gRPC's context does."""

        error: grpc.aio.AbortError

        async def abort(self, *_: object) -> None:
            self.error = grpc.aio.AbortError()
            raise self.error

    async def call() -> weakref.ref[Keeping]:
        context = Keeping()
        found = weakref.ref(context)
        calling = serve(request_type(), refuse, context)
        # The traceback refers to this frame, too.
        del context
        with pytest.raises(grpc.aio.AbortError):
            await calling
        return found

    gc.collect()
    gc.disable()
    try:
        assert asyncio.run(call())() is None
    finally:
        gc.enable()
