"""Converts between Protobuf's bytes and its JSON, for messages that are known only by their descriptors."""

import importlib
import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import Error as ProtobufError
from google.protobuf.message import Message

from ottla.common.wording import listed
from ottla.payloads.errors import PayloadError
from ottla.payloads.json_to_protobuf import FindClass, TooLargeError, fill_message, parse_json
from ottla.payloads.protobuf_to_json import MessageContent
from ottla.payloads.schemas import HEAD_BYTES, is_framed, schema_id

NAMES_SHOWN = 10
_MISMATCHES = (ProtobufError, LookupError, TypeError, ValueError, OverflowError, RecursionError)


class DecodedMessage(NamedTuple):
    """A message in the terms of JSON."""

    content: Any
    """It may contain bytes and Decimal: see `protobuf_to_json`."""
    has_unknown_fields: bool
    """If so, the content lacks them, and encoding it would lose them."""


class MessageTypes:
    """The messages of some sets of files. They are kept apart, because they may name a common import differently."""

    def __init__(self, *sets: Iterable[FileDescriptorProto]) -> None:
        """Load files in any order. Protobuf's own may be missing. Raises PayloadError."""
        self._pools: list[descriptor_pool.DescriptorPool] = []
        self._names: list[str] = []
        for files in sets:
            by_name, added = {file.name: file for file in files}, set[str]()
            self._pools.append(pool := descriptor_pool.DescriptorPool())
            try:
                for name in by_name:
                    _add_file(pool, name, by_name, added)
            except (TypeError, RecursionError) as error:
                raise PayloadError(f"the protobuf schema is invalid: {error}") from None
            self._names += (
                f"{file.package}.{message.name}".lstrip(".")
                for file in by_name.values()
                if not file.name.startswith("google/")
                for message in file.message_type
            )

    def find_message(self, name: str) -> MessageType:
        """Return the message with this full name. Raises PayloadError."""
        if (kind := self._find_class(name)) is None:
            close = [each for each in self._names if each.lower().endswith(name.lower().rpartition(".")[2])]
            names = listed(list(dict.fromkeys(close or self._names))[:NAMES_SHOWN]) or "no messages"
            raise PayloadError(f"the protobuf schema has no message {name!r}; it has {names}")
        return MessageType(kind, self._find_class)

    def _find_class(self, name: str) -> type[Message] | None:
        found = []
        for pool in self._pools:
            with suppress(KeyError, ValueError):
                found.append(pool.FindMessageTypeByName(name))
        # A file that extends the message has imported it into its own set.
        kind = max(found, key=lambda each: len(each.file.pool.FindAllExtensions(each)), default=None)
        return None if kind is None else message_factory.GetMessageClass(kind)


class MessageType:
    """Decodes and encodes one message. Its JSON has the field names of the `.proto` file, and shows defaults."""

    def __init__(self, kind: type[Message], find_class: FindClass) -> None:
        self.name = kind.DESCRIPTOR.full_name
        self._class = kind
        self._find_class = find_class

    def decode(self, data: bytes) -> DecodedMessage:
        """Decode a value. Raises PayloadError."""
        try:
            converted = MessageContent(self._class.FromString(data), self._find_class)
        except _MISMATCHES as error:
            if is_framed(data) and len(data) > HEAD_BYTES:
                raise PayloadError(
                    f"it begins with the schema id {schema_id(data)} of a schema registry: read it in the console with "
                    "console.schema.registry.url, or in a handler with App(schemas=...)"
                ) from None
            raise PayloadError(f"it does not match the protobuf message {self.name}: {error}") from None
        return DecodedMessage(converted.content, converted.has_unknown_fields)

    def encode(self, text: str | bytes, bytes_max: float = math.inf) -> bytes:
        """Encode JSON. Raises PayloadError, also for an unknown field, and TooLargeError early above `bytes_max`."""
        message = self._class()
        try:
            document = parse_json(text if isinstance(text, str) else text.decode(), bytes_max)
            fill_message(message, document, self._find_class, bytes_max)
            return message.SerializeToString()
        except TooLargeError:
            raise
        except (PayloadError, ValueError, ProtobufError) as error:
            raise PayloadError(f"the value is not JSON for {self.name}: {error}") from None


def _add_file(
    pool: descriptor_pool.DescriptorPool, name: str, files: Mapping[str, FileDescriptorProto], added: set[str]
) -> None:
    if name not in added:
        added.add(name)
        file = files.get(name) or _well_known_file(name)
        for dependency in file.dependency:
            _add_file(pool, dependency, files, added)
        pool.AddSerializedFile(file.SerializeToString())


def _well_known_file(name: str) -> FileDescriptorProto:
    folder, _, stem = name.removesuffix(".proto").rpartition("/")
    if folder == "google/protobuf" and stem.isidentifier():
        with suppress(ModuleNotFoundError):
            module = importlib.import_module(f"google.protobuf.{stem}_pb2")
            return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    raise PayloadError(f"the protobuf schema lacks {name}: write the descriptor set with `protoc --include_imports`")
