"""The table of gRPC methods agrees with the proto files, the handlers and the required rights."""

from typing import get_args, get_type_hints

from google.protobuf.message_factory import GetMessageClass

from ottla.cluster.listeners.grpc.guards import whole_cluster
from ottla.cluster.listeners.grpc.server import GrpcServices
from ottla.cluster.listeners.grpc.table import METHODS, SERVICES, Limits, NoGuard
from ottla.cluster.security.authorization.requirements import CLUSTER, REQUIRED


def test_each_method_has_a_row_and_a_handler_for_its_messages() -> None:
    services = get_type_hints(GrpcServices).values()
    handlers = {name: handler for service in services for name, handler in vars(service).items() if name[0].isupper()}
    assert {method.name for service in SERVICES.values() for method in service.methods} == set(METHODS) == set(handlers)
    for name, row in METHODS.items():
        types = [*get_type_hints(handlers[name]).values()]
        response = (get_args(types[-1]) or types)[-1]  # a handler may return the coroutine of another function
        messages = get_args(types[-2]) if row.descriptor.server_streaming else (types[0], response)
        assert messages == (row.request_type, GetMessageClass(row.descriptor.output_type)), name


def test_only_these_methods_have_no_guard() -> None:
    assert {name for name, row in METHODS.items() if isinstance(row.guard, NoGuard)} == {
        *("Produce", "StreamProduce", "Fetch", "StreamFetch", "ListOffsets", "DeleteRecords"),
        *("Publish", "StreamPublish", "Read", "Consume", "WatchMember", "ListTransactions", "DescribeCluster"),
    }


def test_a_method_is_unchecked_only_if_it_needs_no_right() -> None:
    for name, row in METHODS.items():
        assert (row.guard is NoGuard.UNCHECKED) == (not REQUIRED[name].rights), name


def test_the_guard_for_the_cluster_is_used_where_no_other_right_is_needed() -> None:
    for name, row in METHODS.items():
        assert (row.guard is whole_cluster) == (list(REQUIRED[name].rights) == [CLUSTER]), name


def test_no_row_of_a_stream_asks_for_a_step_that_streams_do_not_have() -> None:
    for name, row in METHODS.items():
        assert (row.limits is Limits.BY_HANDLER) == (row.descriptor.client_streaming or name == "Read"), name
        assert not (row.descriptor.server_streaming and (callable(row.guard) or row.http)), name
