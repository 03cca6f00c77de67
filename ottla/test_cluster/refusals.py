"""Builds responses that refuse a request with an error code.

They follow `AbstractRequest.getErrorResponse` of Apache Kafka: the error is at the top level if the response has a
field for it there, and otherwise at each topic, partition or group.
"""

from collections.abc import Iterator, Sequence
from importlib import import_module
from typing import Any

import msgspec

from ottla.errors import ErrorCode
from ottla.test_cluster.interception import spelled
from ottla.wire.api_keys import ApiKey
from ottla.wire.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest
from ottla.wire.messages.fetch import FetchResponse
from ottla.wire.messages.metadata import MetadataResponse
from ottla.wire.schema import Field, KafkaMessage, Request, Response

FETCH_SESSION_ERRORS = (
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode.INVALID_FETCH_SESSION_EPOCH,
    ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
)
NUMERIC_IDS = ("index", "partition", "partition_index", "producer_id", "resource_type")
"""Numeric fields that identify a part, as names and topic ids do."""
REQUEST_FIELD_NAMES = {"partition_index": "partition", "user": "name"}
"""Fields of responses that have another name in requests."""
EMPTY_VALUES = {
    "base_offset": -1,
    "committed_offset": -1,
    "error_message": "a test has asked for this answer",
    "high_watermark": -1,
    "metadata": "",
    "node_id": -1,
    "port": -1,
    "producer_epoch": -1,
    "records": b"",
}
"""Values for fields that are empty in a refusal, where the default is not the empty value."""


def request_of(api: ApiKey) -> type[Request]:
    """Return the class of an API's requests."""
    request_type: type[Request] = _message(api, "Request")
    return request_type


def refusal(request: Request, version: int, code: ErrorCode) -> Response:
    """Return the response that refuses a request, in the request's version. Use `without_topics` for Metadata."""
    kind: type[Response] = _message(ApiKey(request.API_KEY), "Response")
    # Brokers report the error of a Fetch at each partition, and librdkafka looks for it only there.
    by_part = kind is FetchResponse and code not in FETCH_SESSION_ERRORS
    return _refused(kind, request, version, code, by_part=by_part)


def without_topics(metadata: MetadataResponse, code: ErrorCode) -> MetadataResponse:
    """Return a Metadata response with an error for each topic.

    It keeps the brokers, because clients ignore a response without any.
    """
    topics = tuple(msgspec.structs.replace(topic, error_code=code, partitions=()) for topic in metadata.topics)
    return msgspec.structs.replace(metadata, topics=topics)


def _message(api: ApiKey, what: str) -> Any:
    return getattr(import_module(f"ottla.wire.messages.{api.name.lower()}"), spelled(api) + what)


def _refused[M: KafkaMessage](
    kind: type[M], request: object, version: int, code: ErrorCode, *, by_part: bool = False
) -> M:
    """Build a response or a part of one, from the matching part of the request or its plain name or number."""
    fields = _fields_in_version(kind, version)
    values: dict[str, Any] = {}
    for field in fields:
        if field.name in EMPTY_VALUES:
            values[field.name] = EMPTY_VALUES[field.name]
        elif field.kind == "string" and not field.array and version < field.nullable_since:
            values[field.name] = ""
    if not isinstance(request, Request):
        values.update(_identifying_fields(fields, request))
    codes = {field.name: code for field in fields if field.name.endswith("error_code")}
    if codes and not by_part:
        return kind(**values, **codes)
    for field in fields:
        if field.array and field.item is not None:
            assert isinstance(request, KafkaMessage)
            values[field.name] = tuple(_refused(field.item, part, version, code) for part in _parts(request, version))
            break
    return kind(**values)


def _fields_in_version(kind: type[KafkaMessage], version: int) -> Sequence[Field]:
    return [field for field in kind.FIELDS if field.since <= version <= field.until]


def _parts(request: KafkaMessage, version: int) -> Sequence[object]:
    """Return the items of the first array of a request. They are what the request is about."""
    if isinstance(request, AlterUserScramCredentialsRequest):
        return (*request.deletions, *request.upsertions)
    first = next(field for field in _fields_in_version(type(request), version) if field.array)
    parts: Sequence[object] | None = getattr(request, first.name)
    return parts or ()


def _identifying_fields(fields: Sequence[Field], part: object) -> Iterator[tuple[str, Any]]:
    """Yield the fields that identify a part of the response, copied from the matching part of the request."""
    if not isinstance(part, KafkaMessage):
        kind = "string" if isinstance(part, str) else "int32"
        yield (next(field.name for field in fields if field.kind == kind and field.name not in EMPTY_VALUES), part)
        return
    for field in fields:
        if field.name in NUMERIC_IDS or (field.kind in ("string", "uuid") and not field.array):
            name = field.name if hasattr(part, field.name) else REQUEST_FIELD_NAMES.get(field.name, "")
            if hasattr(part, name):
                yield field.name, getattr(part, name)
