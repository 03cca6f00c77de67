"""Builds responses that refuse a request with an error code.

They follow `AbstractRequest.getErrorResponse` of Apache Kafka: the error is at the top level if the response has a
field for it there, and otherwise at each topic, partition or group.
"""

from collections.abc import Iterator, Sequence
from importlib import import_module
from typing import Any, TypeVar

import msgspec

from ottla.errors import ErrorCode
from ottla.lab.interception import spelled
from ottla.wire.api_keys import ApiKey
from ottla.wire.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest
from ottla.wire.messages.fetch import FetchResponse
from ottla.wire.messages.metadata import MetadataResponse
from ottla.wire.schema import Field, KafkaMessage, Request, Response

M = TypeVar("M", bound=KafkaMessage)

OF_SESSIONS = (
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode.INVALID_FETCH_SESSION_EPOCH,
    ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
)
NUMBERS = ("index", "partition", "partition_index", "producer_id", "resource_type")
"""Numeric fields that identify a part, as names and topic ids do."""
ASKED_AS = {"partition_index": "partition", "user": "name"}
"""Fields of responses that have another name in requests."""
INSTEAD = {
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
    found: type[Request] = _message(api, "Request")
    return found


def refusal(request: Request, version: int, code: ErrorCode) -> Response:
    """Return the response that refuses a request, in the request's version. Use `without_topics` for Metadata."""
    kind: type[Response] = _message(ApiKey(request.API_KEY), "Response")
    # Brokers report the error of a Fetch at each partition, and librdkafka looks for it only there.
    by_part = kind is FetchResponse and code not in OF_SESSIONS
    return _refused(kind, request, version, code, by_part=by_part)


def without_topics(metadata: MetadataResponse, code: ErrorCode) -> MetadataResponse:
    """Return a Metadata response with an error for each topic.

    It keeps the brokers, because clients ignore a response without any.
    """
    topics = tuple(msgspec.structs.replace(each, error_code=code, partitions=()) for each in metadata.topics)
    return msgspec.structs.replace(metadata, topics=topics)


def _message(api: ApiKey, what: str) -> Any:
    return getattr(import_module(f"ottla.wire.messages.{api.name.lower()}"), spelled(api) + what)


def _refused(kind: type[M], asked: object, version: int, code: ErrorCode, *, by_part: bool = False) -> M:
    """Build a response or a part of one. asked: the matching part of the request, or its plain name or number."""
    fields = _present(kind, version)
    values: dict[str, Any] = {}
    for field in fields:
        if field.name in INSTEAD:
            values[field.name] = INSTEAD[field.name]
        elif field.kind == "string" and not field.array and version < field.nullable_since:
            values[field.name] = ""
    if not isinstance(asked, Request):
        values.update(_identifying_fields(fields, asked))
    codes = {field.name: code for field in fields if field.name.endswith("error_code")}
    if codes and not by_part:
        return kind(**values, **codes)
    for field in fields:
        if field.array and field.item is not None:
            assert isinstance(asked, KafkaMessage)
            values[field.name] = tuple(_refused(field.item, each, version, code) for each in _parts(asked, version))
            break
    return kind(**values)


def _present(kind: type[KafkaMessage], version: int) -> Sequence[Field]:
    return [each for each in kind.FIELDS if each.since <= version <= each.until]


def _parts(asked: KafkaMessage, version: int) -> Sequence[object]:
    """Return the items of the first array of a request. They are what the request is about."""
    if isinstance(asked, AlterUserScramCredentialsRequest):
        return (*asked.deletions, *asked.upsertions)
    first = next(each for each in _present(type(asked), version) if each.array)
    found: Sequence[object] | None = getattr(asked, first.name)
    return found or ()


def _identifying_fields(fields: Sequence[Field], asked: object) -> Iterator[tuple[str, Any]]:
    """Yield the fields that identify a part of the response, copied from the matching part of the request."""
    if not isinstance(asked, KafkaMessage):
        kind = "string" if isinstance(asked, str) else "int32"
        yield (next(each.name for each in fields if each.kind == kind and each.name not in INSTEAD), asked)
        return
    for field in fields:
        if field.name in NUMBERS or (field.kind in ("string", "uuid") and not field.array):
            name = field.name if hasattr(asked, field.name) else ASKED_AS.get(field.name, "")
            if hasattr(asked, name):
                yield field.name, getattr(asked, name)
