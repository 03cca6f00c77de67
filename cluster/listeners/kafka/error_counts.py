"""Counts the error codes in the responses to all requests but Produce and Fetch, whose services count their own."""

from collections import Counter
from functools import cache, partial

from ottla.cluster.counters import COUNTED_ITEMS_MAX
from ottla.cluster.listeners.kafka.request import Client, KafkaApi
from ottla.errors import ErrorCode
from ottla.wire.schema import KafkaMessage, Request, Response


def counting_errors(api: KafkaApi, errors: Counter[ErrorCode]) -> KafkaApi:
    """Return a handler that also counts the errors of its responses."""
    return KafkaApi(api.request, partial(_answer_and_count, api, errors))


async def _answer_and_count(api: KafkaApi, errors: Counter[ErrorCode], client: Client, request: Request) -> Response:
    response = await api.answer(client, request)
    items: list[object] = [response]
    for item in items:
        # An item that is already encoded has no fields.
        if isinstance(item, KafkaMessage):
            if code := getattr(item, _error_field(type(item)), 0):
                errors[ErrorCode(code)] += 1
            for name in _lists_with_errors(type(item)):
                items += (getattr(item, name) or ())[: COUNTED_ITEMS_MAX - len(items)]
    return response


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
