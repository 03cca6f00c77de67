"""An oversized request is rejected before it has any effect."""

import asyncio
import gc
import weakref

import grpc
import grpc.aio
import pytest

from ottla.cluster.listeners.grpc.errors import abort
from ottla.cluster.listeners.grpc.limits.bounds import ENTRIES_MAX, TEXT_BYTES_MAX, TOTAL_ENTRIES_MAX, bounded
from ottla.cluster.listeners.grpc.limits.request_memory import RequestMemory
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import admin_pb2, groups_pb2
from ottla.v1 import log_pb2 as pb


class Service:
    """A service whose ListOffsets returns the number of queries."""

    async def ListOffsets(self, request: pb.ListOffsetsRequest, _: object) -> int:  # noqa: N802
        return len(request.queries)

    async def Any(self, _request: object, _context: object) -> str:  # noqa: N802
        return "served"


class Context:
    """Records how the call was aborted."""

    code: grpc.StatusCode | None = None
    details = ""

    async def abort(self, code: grpc.StatusCode, details: str, _metadata: object) -> None:
        self.code, self.details = code, details
        raise grpc.aio.AbortError


def ask(entries: int, context: Context) -> int:
    request = pb.ListOffsetsRequest(queries=[pb.OffsetQuery()] * entries)
    return asyncio.run(bounded(Service(), RequestMemory()).ListOffsets(request, context))


def test_requests_within_the_limits_are_served() -> None:
    assert ask(ENTRIES_MAX, Context()) == ENTRIES_MAX


def test_a_request_above_a_limit_is_rejected_by_name() -> None:
    context = Context()
    with pytest.raises(grpc.aio.AbortError):
        ask(ENTRIES_MAX + 1, context)
    assert context.code is grpc.StatusCode.INVALID_ARGUMENT
    assert "ListOffsetsRequest.queries has 10001 entries" in context.details


def refusal(request: object) -> str:
    context = Context()
    try:
        return str(asyncio.run(bounded(Service(), RequestMemory()).Any(request, context)))
    except grpc.aio.AbortError:
        return context.details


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


def test_an_aborted_call_leaves_nothing_to_the_garbage_collector() -> None:
    """gRPC keeps the exception in the call's context. Each refused request of 20 MB stayed in memory for an hour."""

    class Refusing:
        async def Publish(self, request: object, context: Context) -> None:  # noqa: N802
            try:
                raise InvalidRequestError("no")
            except InvalidRequestError as error:
                await abort(context, error)  # type: ignore[arg-type]

    class Keeping(Context):
        """Keeps the exception, as gRPC's context does."""

        error: grpc.aio.AbortError

        async def abort(self, *_: object) -> None:
            self.error = grpc.aio.AbortError()
            raise self.error

    async def call() -> "weakref.ref[Keeping]":
        context = Keeping()
        found = weakref.ref(context)
        calling = bounded(Refusing(), RequestMemory()).Publish(pb.ProduceRequest(), context)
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
