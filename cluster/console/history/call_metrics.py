"""Counts the calls of ottla.v1 by client, their streams, and their errors: those that end a call, and those in its
response.
"""

from google.protobuf.message import Message

from ottla.cluster.client_traffic import ClientKey
from ottla.cluster.console.history.client_streams import ClientStreams
from ottla.cluster.counters import TrafficCounters
from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.listeners.grpc.item_errors import fields_with_errors, item_errors
from ottla.cluster.listeners.grpc.metrics import CallMetrics, topic_of
from ottla.cluster.security.caller import Caller
from ottla.errors import ErrorCode, OttlaError
from ottla.v1 import log_pb2

COUNTED_BY_SERVICES = (
    log_pb2.ProduceResponse,
    log_pb2.FetchResponse,
    log_pb2.StreamProduceResponse,
    log_pb2.StreamFetchResponse,
)
"""The services add the errors of these responses to the node's total, but do not know the client."""


class ConsoleCallMetrics(CallMetrics):
    """Counts what the console shows about the calls of the gRPC and HTTP listeners."""

    def __init__(self, streams: ClientStreams, traffic: TrafficCounters) -> None:
        self._streams = streams
        self._errors = traffic.errors
        self._clients = traffic.clients

    def count_call(self, caller: Caller, incoming: IncomingCall, /) -> ClientKey:
        """Count a gRPC call as a request, and return its client."""
        client = caller.principal, caller.host, incoming.header(b"user-agent"), caller.listener
        self._clients[client].requests += 1
        return client

    def count_received(self, client: ClientKey, size: int, requests: int = 0) -> None:
        """Count bytes from a client, and the requests that `count_call` does not see."""
        counts = self._clients[client]
        counts.requests += requests
        counts.bytes_in += size

    def count_stream(self, caller: Caller, incoming: IncomingCall) -> None:
        """Count a stream until the task that serves it ends."""
        self._streams.add_stream(caller, incoming)

    def count_response(self, client: ClientKey, response: Message, size: int) -> None:
        """Count a response, and the errors of its items."""
        self._clients[client].bytes_out += size
        if fields_with_errors(response.DESCRIPTOR):
            for error, item in item_errors(response):
                code = ErrorCode(error.code or ErrorCode.UNKNOWN_SERVER_ERROR)
                topic = (getattr(item, "name", "") if "Topic" in item.DESCRIPTOR.name else "") or topic_of(item)
                self._clients.count_error(client, code, topic)
                if not isinstance(response, COUNTED_BY_SERVICES):
                    self._errors[code] += 1

    def count_error(self, client: ClientKey, error: OttlaError, topic: str) -> None:
        """Count the error that has ended a call."""
        self._errors[error.code] += 1
        self._clients.count_error(client, error.code, topic)
