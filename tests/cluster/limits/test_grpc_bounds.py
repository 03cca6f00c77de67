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

from ottla.cluster.grpc_transport.headers import StatusError
from ottla.cluster.limits.request_bounds import ENTRIES_MAX, TEXT_BYTES_MAX, TOTAL_ENTRIES_MAX
from ottla.cluster.listeners.grpc.logins import AnonymousLogins
from ottla.cluster.listeners.grpc.registration import rpc_handlers
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import admin_pb2, groups_pb2
from ottla.v1 import log_pb2 as pb
from tests.support.dispatchers import ScriptedCall, open_dispatcher
from tests.support.grpc_servers import running_server
from tests.support.tls_listeners import until


def handlers_for(request: Message, handler: object) -> Any:
    name = request.DESCRIPTOR.name.removesuffix("Request")
    return rpc_handlers([SimpleNamespace(**{name: handler})], open_dispatcher(), AnonymousLogins("GRPC"))


async def serve(request: Message, handler: object) -> Any:
    (steps,) = handlers_for(request, handler).values()
    return await steps(ScriptedCall([request]))


def ask(entries: int) -> int:
    request = pb.ListOffsetsRequest(queries=[pb.OffsetQuery()] * entries)
    echo = asyncio.run(serve(request, AsyncMock(side_effect=lambda read, _: read)))
    return len(pb.ListOffsetsRequest.FromString(echo).queries)


def test_requests_within_the_limits_are_served() -> None:
    assert ask(ENTRIES_MAX) == ENTRIES_MAX


def test_a_request_above_a_limit_is_rejected_by_name() -> None:
    with pytest.raises(StatusError, match=r"ListOffsetsRequest\.queries has 10001 entries") as caught:
        ask(ENTRIES_MAX + 1)
    assert caught.value.status.code is grpc.StatusCode.INVALID_ARGUMENT


def refusal(request: Message) -> str:
    try:
        asyncio.run(serve(request, AsyncMock(return_value=pb.ProduceResponse())))
    except StatusError as error:
        return error.status.message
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
async def test_a_refused_call_leaves_nothing_to_the_garbage_collector(request_type: type[Message]) -> None:
    """Each refused request of 20 MB would stay in memory for an hour."""
    calls = list[weakref.ref[Any]]()

    async def refuse(*arguments: object) -> None:
        calls.append(weakref.ref(arguments[-1]))
        await asyncio.sleep(0)
        # Like the handlers of streams, this frame refers to its error.
        error = InvalidRequestError("no")
        raise error

    handlers = handlers_for(request_type(), refuse)
    (path,) = handlers
    gc.collect()
    gc.disable()
    try:
        async with running_server(handlers) as running:
            assert await running.connect().unary_unary(path)(b"").code() is grpc.StatusCode.INVALID_ARGUMENT
            await until(lambda: not running.server.tasks)
            assert [call() for call in calls] == [None]
    finally:
        gc.enable()
