"""Converts between Protobuf's bytes and its JSON, for messages that are known only by their descriptors."""

import base64
import importlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from google.protobuf import descriptor_pool, json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import Error as ProtobufError
from google.protobuf.message import Message

from ottla.common.wording import listed
from ottla.payloads.errors import PayloadError

NAMES_SHOWN = 10
_ANY = "google.protobuf.Any"
_MISMATCHES = (ProtobufError, json_format.Error, LookupError, TypeError, ValueError, OverflowError, RecursionError)


class DecodedMessage(NamedTuple):
    """A message in the terms of JSON."""

    content: Any
    """Fields of the type bytes are bytes: masking cannot find a secret in their base64. msgspec writes base64."""
    has_unknown_fields: bool
    """If so, the content lacks them, and encoding it would lose them."""


class MessageTypes:
    """The messages of some files."""

    def __init__(self, files: Iterable[FileDescriptorProto]) -> None:
        """Load files in any order. Protobuf's own may be missing. Raises PayloadError."""
        self._pool = descriptor_pool.DescriptorPool()
        self._files = {file.name: file for file in files}
        self._names = [
            f"{file.package}.{message.name}".lstrip(".")
            for file in self._files.values()
            if not file.name.startswith("google/")
            for message in file.message_type
        ]
        added: set[str] = set()
        try:
            for name in self._files:
                self._add_file(name, added)
        except (TypeError, RecursionError) as error:
            raise PayloadError(f"the protobuf schema is invalid: {error}") from None

    def find_message(self, name: str) -> MessageType:
        """Return the message with this full name. Raises PayloadError."""
        try:
            self._pool.FindMessageTypeByName(name)
        except KeyError, ValueError:
            close = [each for each in self._names if each.lower().endswith(name.lower().rpartition(".")[2])]
            names = listed((close or self._names)[:NAMES_SHOWN]) or "no messages"
            raise PayloadError(f"the protobuf schema has no message {name!r}; it has {names}") from None
        return MessageType(self._pool, name)

    def _add_file(self, name: str, added: set[str]) -> None:
        if name not in added:
            added.add(name)
            file = self._files.get(name) or _well_known_file(name)
            for dependency in file.dependency:
                self._add_file(dependency, added)
            self._pool.AddSerializedFile(file.SerializeToString())


class MessageType:
    """Decodes and encodes one message. Its JSON has the field names of the `.proto` file, and shows defaults."""

    def __init__(self, pool: descriptor_pool.DescriptorPool, name: str) -> None:
        self.name = name
        self._pool = pool
        self._class = self._class_of(name)

    def decode(self, data: bytes) -> DecodedMessage:
        """Decode a value. Raises PayloadError."""
        try:
            message = self._class.FromString(data)
            content = json_format.MessageToDict(
                message,
                always_print_fields_with_no_presence=True,
                preserving_proto_field_name=True,
                descriptor_pool=self._pool,
                unquote_int64_if_possible=True,
            )
            parts = list(self._find_parts(message))
        except _MISMATCHES as error:
            raise PayloadError(f"it does not match the protobuf message {self.name}: {error}") from None
        encoded = {base64.b64encode(part).decode(): part for part in parts if isinstance(part, bytes) and part}
        wholes = [message, *(part for part in parts if isinstance(part, Message))]
        return DecodedMessage(_restore_bytes(content, encoded) if encoded else content, any(map(_drop_unknown, wholes)))

    def encode(self, text: str | bytes) -> bytes:
        """Encode JSON. A field that the message does not have is an error. Raises PayloadError."""
        message = self._class()
        try:
            text = text if isinstance(text, str) else text.decode()
            # json_format would take [] and "" for a message without fields.
            if not text.lstrip().startswith("{") and not self.name.startswith("google.protobuf."):
                raise PayloadError(f'the value is not JSON for {self.name}: write an object, as in {{"field": 1}}')
            return json_format.Parse(text, message, descriptor_pool=self._pool).SerializeToString()
        except _MISMATCHES as error:
            raise PayloadError(f"the value is not JSON for {self.name}: {' '.join(str(error).split())}") from None

    def _class_of(self, name: str) -> type[Message]:
        return message_factory.GetMessageClass(self._pool.FindMessageTypeByName(name))

    def _find_parts(self, part: Any) -> Iterator[bytes | Message]:
        """Yield the values of all fields of the type bytes, and the messages that are packed in an Any."""
        if isinstance(part, bytes):
            yield part
        elif isinstance(part, Message):
            fields = {field.full_name: value for field, value in part.ListFields()}
            if type_url := fields.get(f"{_ANY}.type_url"):
                packed = self._class_of(type_url.rpartition("/")[2]).FromString(fields.get(f"{_ANY}.value", b""))
                yield packed
                yield from self._find_parts(packed)
            else:
                yield from self._find_parts(fields)
        elif not isinstance(part, str | int | float):
            for item in part.values() if isinstance(part, Mapping) else part:
                yield from self._find_parts(item)


def _drop_unknown(message: Message) -> bool:
    """Remove the unknown fields at any depth, and return whether there were any."""
    size = len(message.SerializePartialToString())
    message.DiscardUnknownFields()
    return len(message.SerializePartialToString()) < size


def _restore_bytes(content: Any, encoded: Mapping[str, bytes]) -> Any:
    if isinstance(content, dict):
        return {name: _restore_bytes(value, encoded) for name, value in content.items()}
    if isinstance(content, list):
        return [_restore_bytes(item, encoded) for item in content]
    return encoded.get(content, content) if isinstance(content, str) else content


def _well_known_file(name: str) -> FileDescriptorProto:
    folder, _, stem = name.removesuffix(".proto").rpartition("/")
    if folder == "google/protobuf" and stem.isidentifier():
        with suppress(ModuleNotFoundError):
            module = importlib.import_module(f"google.protobuf.{stem}_pb2")
            return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    raise PayloadError(f"the protobuf schema lacks {name}: write the descriptor set with `protoc --include_imports`")
