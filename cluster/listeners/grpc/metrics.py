"""What the listeners of ottla.v1 report about each call."""

from collections.abc import Callable, Sequence
from functools import cache, partial
from operator import attrgetter

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ottla.cluster.client_traffic import ClientKey
from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.security.caller import Caller
from ottla.errors import OttlaError

NOBODY: ClientKey = ("", "", "", "")


class CallMetrics:
    """Counts nothing; the console has a subclass that does. Handlers measure durations and topics themselves."""

    def count_call(self, _caller: Caller, _incoming: IncomingCall, /) -> ClientKey:
        """Count a gRPC call as a request, and return its client."""
        return NOBODY

    def count_received(self, client: ClientKey, size: int, requests: int = 0) -> None:
        """Count bytes from a client, and the requests that `count_call` does not see."""

    def count_stream(self, caller: Caller, incoming: IncomingCall) -> None:
        """Count a stream until the task that serves it ends."""

    def count_response(self, client: ClientKey, response: Message, size: int) -> None:
        """Count a response, and the errors of its items."""

    def count_error(self, client: ClientKey, error: OttlaError, topic: str) -> None:
        """Count the error that has ended a call."""


NO_METRICS = CallMetrics()


def topic_of(request: Message | None) -> str:
    """Return the topic of a request; "" if it names none, or several."""
    return "" if request is None else _topic_reader(request.DESCRIPTOR)(request)


@cache
def _topic_reader(kind: Descriptor) -> Callable[[Message], str]:
    for field in kind.fields:
        if field.name in ("topic", "topics") and field.type == FieldDescriptor.TYPE_STRING:
            return partial(_only_topic, field.name) if field.is_repeated else attrgetter(field.name)
        if field.name in ("publish", "subscribe") and not field.is_repeated:
            return partial(_inner_topic, field.name)
    return lambda _: ""


def _only_topic(field: str, request: Message) -> str:
    topics: Sequence[str] = getattr(request, field)
    return topics[0] if len(topics) == 1 else ""


def _inner_topic(field: str, request: Message) -> str:
    return topic_of(getattr(request, field)) if request.HasField(field) else ""
