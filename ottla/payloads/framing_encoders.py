"""Encoders for Confluent's wire format, with schemas from a registry."""

import base64
import json
from abc import abstractmethod
from typing import Any, cast

import msgspec
from google.protobuf.descriptor import Descriptor, FileDescriptor
from google.protobuf.message import Message

from ottla.payloads.avro import AvroSchema
from ottla.payloads.encoding import Encoder, message_bytes, to_data, to_json
from ottla.payloads.errors import AnnotationError, PayloadError
from ottla.payloads.schemas import framed, message_indexes
from ottla.payloads.subjects import Reference, SchemaText, Subjects
from ottla.payloads.targets import readable

KNOWN_FILES = ("google/protobuf/", "google/type/", "confluent/")
"""Every registry has these files."""


class FramingEncoder(Encoder):
    """Registers a schema under the subject TOPIC-value with the first record for each topic."""

    def __init__(self, subjects: Subjects) -> None:
        self._subjects = subjects
        self._ids: dict[str, int] = {}

    async def encode(self, topic: str, value: Any) -> bytes | None:
        """Encode an object with its schema's id. Raises PayloadError and SchemaRegistryError."""
        if value is None:
            return None
        payload = self._payload(value)
        schema_id = self._ids.get(topic)
        if schema_id is None:
            schema = await self._schema()
            schema_id = self._ids[topic] = await self._subjects.id_of(f"{topic}-value", schema)
        return framed(schema_id, payload)

    @abstractmethod
    async def _schema(self) -> SchemaText: ...

    @abstractmethod
    def _payload(self, value: Any) -> bytes: ...


class AvroEncoder(FramingEncoder):
    """Encodes structs, dataclasses, models and dicts with an Avro schema."""

    def __init__(self, subjects: Subjects, schema: str | dict[str, Any]) -> None:
        """Raises PayloadError for an invalid Avro schema."""
        super().__init__(subjects)
        self._text = schema if isinstance(schema, str) else json.dumps(schema)
        self._avro = AvroSchema(self._text)

    async def _schema(self) -> SchemaText:
        return SchemaText(self._text)

    def _payload(self, value: Any) -> bytes:
        return self._avro.write(to_data(value))


class JsonEncoder(FramingEncoder):
    """Encodes JSON, with the JSON Schema of a type."""

    def __init__(self, subjects: Subjects, annotation: Any) -> None:
        """Raises AnnotationError for a type without a JSON Schema."""
        super().__init__(subjects)
        self._text = json.dumps(_json_schema(annotation))

    async def _schema(self) -> SchemaText:
        return SchemaText(self._text, "JSON")

    def _payload(self, value: Any) -> bytes:
        return to_json(value)


class ProtobufEncoder(FramingEncoder):
    """Encodes messages of one class."""

    def __init__(self, subjects: Subjects, message: type[Message]) -> None:
        super().__init__(subjects)
        self._message = message
        described = cast("Descriptor", message.DESCRIPTOR)
        self._file = described.file
        self._indexes = message_indexes(_path(described))

    async def _schema(self) -> SchemaText:
        return await self._with_references(self._file, {})

    async def _with_references(self, file: FileDescriptor, known: dict[str, Reference]) -> SchemaText:
        """Register the imported files, and return the schema with references to them.

        Args:
            known: Those registered so far, by name.
        """
        for imported in file.dependencies:
            if imported.name not in known and not imported.name.startswith(KNOWN_FILES):
                schema = await self._with_references(imported, known)
                known[imported.name] = await self._subjects.reference(imported.name, schema)
        needed = tuple(known[imported.name] for imported in file.dependencies if imported.name in known)
        text = base64.standard_b64encode(file.serialized_pb).decode()
        return SchemaText(text, "PROTOBUF", needed or None)

    def _payload(self, value: Any) -> bytes:
        if not isinstance(value, self._message):
            raise PayloadError(f"this encoder needs {readable(self._message)}, not {type(value).__qualname__}")
        return self._indexes + message_bytes(value)


def _json_schema(annotation: Any) -> dict[str, Any]:
    from_model = getattr(annotation, "model_json_schema", None)
    try:
        return from_model() if from_model is not None else msgspec.json.schema(annotation)
    except TypeError as error:
        raise AnnotationError(f"{readable(annotation)} has no JSON Schema: {error}") from None


def _path(message: Descriptor) -> list[int]:
    """Return the message's index in its file, after the indexes of the messages that contain it."""
    around = message.containing_type
    if around is None:
        return [list(message.file.message_types_by_name).index(message.name)]
    return [*_path(around), [nested.name for nested in around.nested_types].index(message.name)]
