"""Finds the formats of payloads in the schema registry of `console.schema.registry.url`."""

import asyncio
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto

from ottla.console_worker.messages.payloads import Payload, RegisteredFormat, json_like, protobuf_payload
from ottla.errors import OttlaError
from ottla.payloads.errors import PayloadError
from ottla.payloads.protobuf_json import MessageTypes
from ottla.payloads.schemas import ProtobufSchema, Schema, read_message_indexes
from ottla.payloads.targets import Target

if TYPE_CHECKING:
    from ottla.payloads.registry import SchemaRegistry

FORMATS_MAX = 1000
TIMEOUT_S = 3.0
FAILURES_KEPT_S = 30.0
FAILURES_MAX = 20
"""Binary payloads can look as if each had another schema id. This limits the lookups that they cause."""
_MAP = re.compile(r"map<\s*(\w+)\s*,\s*([\w.]+)\s*>")
_SCALARS = {name.removeprefix("TYPE_").lower(): name for name in FieldDescriptorProto.Type.keys()}  # noqa: SIM118


class RegistryFormats:
    """Owns the formats of the schema ids that records have had. Failed lookups are repeated after a while."""

    def __init__(self, url: str) -> None:
        self.known: dict[int, RegisteredFormat] = {}
        self._url = url
        self._registry: SchemaRegistry | None = None
        self._failed: set[int] = set()
        self._failures_end_s = 0.0

    async def load_format(self, schema_id: int) -> None:
        """Put the format of a schema, or the reason why it is missing, into `known`."""
        now_s = asyncio.get_running_loop().time()
        if now_s > self._failures_end_s:
            self.known = {number: registered for number, registered in self.known.items() if number not in self._failed}
            self._failed.clear()
            self._failures_end_s = now_s + FAILURES_KEPT_S
        if schema_id in self.known or len(self._failed) >= FAILURES_MAX:
            return
        try:
            registered = await self._look_up(schema_id)
        except OttlaError as error:
            registered = _MissingFormat(str(error))
            self._failed.add(schema_id)
        if len(self.known) >= FORMATS_MAX:
            del self.known[next(iter(self.known))]
        self.known[schema_id] = registered

    def has_format(self, schema_id: int) -> bool:
        """Return whether the registry has delivered this schema."""
        return schema_id in self.known and schema_id not in self._failed

    async def _look_up(self, schema_id: int) -> RegisteredFormat:
        if not self._url:
            raise PayloadError(f"it seems to have schema {schema_id}, but console.schema.registry.url is not set")
        if self._registry is None:
            try:
                from ottla.payloads.registry import SchemaRegistry
            except ModuleNotFoundError:
                raise PayloadError("a schema registry needs `pip install 'ottla[console]'` on the node") from None
            self._registry = SchemaRegistry(self._url, register=False, timeout_s=TIMEOUT_S)
        schema = await self._registry.schema(schema_id)
        if isinstance(schema, ProtobufSchema):
            return _ProtobufFormat(await self._registry.protobuf_files(schema_id))
        return _SchemaFormat(schema)


class _MissingFormat(NamedTuple):
    reason: str

    def decode_framed(self, _data: bytes) -> Payload:
        raise PayloadError(self.reason)


class _SchemaFormat(Target):
    """Decodes Avro, and JSON with a JSON Schema."""

    name = "a payload"

    def __init__(self, schema: Schema) -> None:
        self._schema = schema

    def decode_framed(self, data: bytes) -> Payload:
        payload: Payload = self._schema.read(data, self)
        return payload

    def from_value(self, value: bytes) -> Payload:
        return self.from_json(value)

    def from_json(self, text: bytes) -> Payload:
        return Payload("json", msgspec.json.decode(text), text)

    def from_avro(self, datum: Any) -> Payload:
        return Payload("avro", json_like(datum))


class _ProtobufFormat:
    def __init__(self, files: Sequence[FileDescriptorProto]) -> None:
        """Load a schema, whose file comes last, after those that it imports. Raises PayloadError."""
        for file in files:
            repair_descriptor(file)
        self._types = MessageTypes(files)
        self._file = files[-1]

    def decode_framed(self, data: bytes) -> Payload:
        indexes, start = read_message_indexes(data)
        names, messages = [self._file.package] if self._file.package else [], self._file.message_type
        try:
            for index in indexes:
                names.append(messages[index].name)
                messages = messages[index].nested_type
        except LookupError as error:
            raise PayloadError(f"it does not match its protobuf schema: {error}") from None
        return protobuf_payload(self._types.find_message(".".join(names)), data[start:])


def repair_descriptor(file: FileDescriptorProto) -> None:
    """Add the entry types of maps, and the oneofs of optional fields."""
    messages = list(file.message_type)
    for message in messages:
        messages += message.nested_type
        for field in message.field:
            if match := _MAP.fullmatch(field.type_name):
                _add_map_entry(message, field, match[1], match[2])
            elif field.proto3_optional and file.syntax != "proto3":
                field.ClearField("proto3_optional")
            elif field.proto3_optional and not field.HasField("oneof_index"):
                field.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=f"_{field.name}")


def _add_map_entry(message: DescriptorProto, field: FieldDescriptorProto, key_type: str, value_type: str) -> None:
    entry = message.nested_type.add(name=f"{field.name.title().replace('_', '')}Entry", options={"map_entry": True})
    for number, name, kind in (1, "key", key_type), (2, "value", value_type):
        typed = {"type": _SCALARS[kind]} if kind in _SCALARS else {"type_name": kind}
        entry.field.add(name=name, number=number, label="LABEL_OPTIONAL", **typed)
    field.type_name, field.label = entry.name, FieldDescriptorProto.LABEL_REPEATED
