"""Counts the error codes in the responses to all requests but Produce and Fetch, whose services count their own."""

from collections.abc import Sequence
from functools import cache, partial

from ottla.cluster.counters import COUNTED_ITEMS_MAX, TrafficCounters
from ottla.cluster.listeners.kafka.request import Client, KafkaApi
from ottla.errors import ErrorCode
from ottla.wire.schema import KafkaMessage, Request, Response


def counting_errors(api: KafkaApi, traffic: TrafficCounters) -> KafkaApi:
    """Return a handler that also counts the errors of its responses."""
    return KafkaApi(api.request, partial(_answer_and_count, api, traffic))


async def _answer_and_count(api: KafkaApi, traffic: TrafficCounters, client: Client, request: Request) -> Response:
    response = await api.answer(client, request)
    lists: list[tuple[Sequence[object], str]] = [([response], "")]
    room = COUNTED_ITEMS_MAX - 1
    for items, outer_topic in lists:
        for item in items:
            # An item that is already encoded has no fields.
            if not isinstance(item, KafkaMessage):
                continue
            topic = getattr(item, _topic_field(type(item)), "") or outer_topic
            if code := getattr(item, _error_field(type(item)), 0):
                traffic.errors[ErrorCode(code)] += 1
                traffic.clients.count_error(client.caller, ErrorCode(code), topic)
            for name in _lists_with_errors(type(item)):
                inner = (getattr(item, name) or ())[:room]
                room -= len(inner)
                lists.append((inner, topic))
    return response


@cache
def _topic_field(kind: type[KafkaMessage]) -> str:
    names = ("topic", "topic_name", "name") if "Topic" in kind.__name__ else ("topic", "topic_name")
    return next((name for name in names if name in kind.__struct_fields__), "")


@cache
def _error_field(kind: type[KafkaMessage]) -> str:
    return next((name for name in kind.__struct_fields__ if name.endswith("error_code")), "")


@cache
def _lists_with_errors(kind: type[KafkaMessage]) -> tuple[str, ...]:
    return tuple(
        field.name
        for field in kind.FIELDS
        if field.array and field.item and (_error_field(field.item) or _lists_with_errors(field.item))
    )
