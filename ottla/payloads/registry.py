"""Confluent's Schema Registry and compatible ones: Karapace, Apicurio, Redpanda."""

import asyncio
import base64
import importlib
import re
import ssl
from typing import Any
from urllib.parse import quote

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import DecodeError, Message

from ottla.common.concurrency import shielded
from ottla.common.threads import run_in_thread
from ottla.payloads.avro import AvroSchema
from ottla.payloads.encoding import Encoder
from ottla.payloads.errors import PayloadError, SchemaRegistryError
from ottla.payloads.framing_encoders import AvroEncoder, JsonEncoder, ProtobufEncoder
from ottla.payloads.rest import RefusedError, Rest
from ottla.payloads.schemas import JsonSchema, ProtobufSchema, Schema, Schemas
from ottla.payloads.subjects import SchemaText, Subjects

MAX_CACHED_SCHEMAS = 1000
REFERENCES_MAX = 200
"""The maximum number of references of one schema, including indirect ones."""
STANDARD_FILE = re.compile(r"google/(protobuf|type)/[a-z_]+\.proto")


class SchemaRegistry(Schemas):
    """Reads and writes records with schemas from a registry.

    ```python
    schemas = SchemaRegistry("http://localhost:8081")
    await Decoder(Order, schemas).decode(record.value)
    await schemas.avro(ORDER).encode("orders", order)
    ```

    A schema is fetched once, when the first record needs it. Nothing has to be closed.

    Args:
        url: The registry's address. It may contain the credentials.
        username: The user for basic authentication.
        password: The user's password.
        register: False allows only schemas that are registered already.
        tls: The context for HTTPS, for example with a private CA.
        timeout_s: The limit for a response, including retries.

    Raises:
        SchemaRegistryError: The URL is invalid.
    """

    def __init__(
        self,
        url: str,
        *,
        username: str | None = None,
        password: str | None = None,
        register: bool = True,
        tls: ssl.SSLContext | None = None,
        timeout_s: float = 10.0,
    ) -> None:
        auth = None if username is None else (username, password or "")
        self._rest = Rest(url, auth, tls, timeout_s)
        self._subjects = Subjects(self._rest, register=register)
        self._cache: dict[int, Schema] = {}
        self._fetching: dict[int, asyncio.Task[Schema]] = {}

    def avro(self, schema: str | dict[str, Any]) -> Encoder:
        """Return an encoder for structs, dataclasses, models and dicts with an Avro schema.

        Args:
            schema: The schema, as JSON text or parsed.

        Raises:
            PayloadError: The schema is invalid.
        """
        return AvroEncoder(self._subjects, schema)

    def json(self, annotation: Any) -> Encoder:
        """Return an encoder for JSON with the JSON Schema of a type.

        Args:
            annotation: A struct, dataclass or model.

        Raises:
            AnnotationError: The type has no JSON Schema.
        """
        return JsonEncoder(self._subjects, annotation)

    def protobuf(self, message: type[Message]) -> Encoder:
        """Return an encoder for protobuf messages. It registers the .proto file and its imports.

        Args:
            message: A class that protoc has generated.
        """
        return ProtobufEncoder(self._subjects, message)

    async def schema(self, schema_id: int) -> Schema:
        """Return a schema, from the cache or the registry. Concurrent calls for the same id share one request."""
        schema = self._cache.get(schema_id)
        if schema is not None:
            return schema
        task = self._fetching.get(schema_id)
        if task is None:
            # No task group: all callers await this task, and it must survive the cancellation of the first.
            task = asyncio.create_task(self._fetch(schema_id))  # noqa: TID251
            self._fetching[schema_id] = task
            task.add_done_callback(lambda done: self._on_fetched(schema_id, done))
        return await shielded(task)

    async def protobuf_files(self, schema_id: int) -> list[FileDescriptorProto]:
        """Return the descriptor of a protobuf schema, after those of all its imports. Raises SchemaRegistryError."""
        files: dict[str, FileDescriptorProto] = {}
        await self._add_file(f"schema-{schema_id}.proto", f"/schemas/ids/{schema_id}", files, set())
        return list(files.values())

    async def _add_file(self, name: str, path: str, files: dict[str, FileDescriptorProto], seen: set[str]) -> None:
        if name in seen:
            return
        seen.add(name)
        if len(seen) > REFERENCES_MAX:
            raise SchemaRegistryError(f"a schema refers to more than {REFERENCES_MAX} others")
        text = await self._rest.get(f"{path}?format=serialized", SchemaText)
        try:
            file = FileDescriptorProto.FromString(base64.b64decode(text.schema, validate=True))
        except ValueError, DecodeError:
            raise SchemaRegistryError(f"{self._rest.url}{path} does not support format=serialized") from None
        for reference in text.references or ():
            await self._add_file(reference.name, _version_path(reference.subject, reference.version), files, seen)
        for imported in file.dependency:
            _add_standard_file(imported, files)
        file.name = name
        files.setdefault(name, file)

    def _on_fetched(self, schema_id: int, task: asyncio.Task[Schema]) -> None:
        del self._fetching[schema_id]
        if not task.cancelled():
            # Retrieve the error: the callers may be gone, and asyncio would log it as never retrieved.
            task.exception()

    async def _fetch(self, schema_id: int) -> Schema:
        try:
            text = await self._rest.get(f"/schemas/ids/{schema_id}", SchemaText)
        except RefusedError as error:
            if error.status != 404:
                raise
            raise SchemaRegistryError(
                f"{self._rest.url} has no schema {schema_id}: the record was written with another registry, or its "
                "value only looks as if it had a schema"
            ) from None
        if len(self._cache) >= MAX_CACHED_SCHEMAS:
            self._cache.pop(next(iter(self._cache)))
        schema = self._cache[schema_id] = await self._read(schema_id, text)
        return schema

    async def _read(self, schema_id: int, text: SchemaText) -> Schema:
        if text.schema_type == "JSON":
            return JsonSchema()
        if text.schema_type == "PROTOBUF":
            return await self._protobuf(schema_id)
        if text.schema_type != "AVRO":
            raise PayloadError(f"schema {schema_id} is of an unknown type, {text.schema_type}")
        others: dict[str, str] = {}
        await self._follow(text, others)
        # Large schemas take too long for the event loop.
        return await run_in_thread(lambda: AvroSchema(text.schema, others))

    async def _protobuf(self, schema_id: int) -> Schema:
        """Fetch a protobuf schema. Some registries cannot return the descriptor, or not of every file
        (Karapace #1263).
        """
        path = f"/schemas/ids/{schema_id}?format=serialized"
        try:
            return ProtobufSchema((await self._rest.get(path, SchemaText)).schema)
        except SchemaRegistryError:
            return ProtobufSchema("")

    async def _follow(self, text: SchemaText, others: dict[str, str]) -> None:
        """Add the texts of all references, by their names."""
        for reference in text.references or ():
            if reference.name in others:
                continue
            if len(others) >= REFERENCES_MAX:
                raise SchemaRegistryError(f"a schema refers to more than {REFERENCES_MAX} others")
            referenced = await self._rest.get(_version_path(reference.subject, reference.version), SchemaText)
            others[reference.name] = referenced.schema
            await self._follow(referenced, others)


def _version_path(subject: str, version: int) -> str:
    return f"/subjects/{quote(subject, safe='')}/versions/{version}"


def _add_standard_file(name: str, files: dict[str, FileDescriptorProto]) -> None:
    """Add one of Google's files, such as timestamp.proto. Schemas import them without a reference."""
    if name in files or not STANDARD_FILE.fullmatch(name):
        return
    try:
        module = importlib.import_module(name.removesuffix(".proto").replace("/", ".") + "_pb2")
    except ModuleNotFoundError:
        raise SchemaRegistryError(f"a schema imports {name}, which is neither registered nor installed") from None
    file = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    for imported in file.dependency:
        _add_standard_file(imported, files)
    files[name] = file
