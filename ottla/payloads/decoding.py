"""Converts record values to the types that functions are annotated with."""

import types
from typing import Any

from ottla.payloads.errors import PayloadError
from ottla.payloads.schemas import HEAD_BYTES, Schemas, is_framed, schema_id
from ottla.payloads.targets import Bytes, Text, target, union


class Decoder:
    """Converts record values to the type of an annotated parameter.

    bytes are the unchanged value; str is its text in UTF-8; a protobuf class is parsed from its message; everything
    else is parsed from JSON: a msgspec.Struct, a dataclass, an attrs class, a TypedDict, a pydantic model, dict,
    list.

    With a schema registry, values in Confluent's wire format are decoded with their schema, except for bytes.

    A record without a value, a tombstone, is None if the annotation allows that (`Order | None`), b"" for bytes and
    "" for str; for any other type it raises PayloadError. An empty value is neither a tombstone nor valid JSON.
    """

    def __init__(self, annotation: Any, schemas: Schemas | None = None) -> None:
        """Raises AnnotationError naming the type that cannot be read."""
        self._target = target(annotation)
        self._schemas = None if isinstance(self._target, Bytes) else schemas
        self._may_be_none = bool({types.NoneType, Any}.intersection(union(annotation)))

    async def decode(self, value: bytes | None) -> Any:
        """Convert a value. Waits only if a schema must be fetched.

        Raises PayloadError, and SchemaRegistryError when the schema is unavailable.
        """
        if value is None:
            return self._tombstone()
        try:
            if self._schemas is not None and is_framed(value):
                schema = await self._schemas.schema(schema_id(value))
                return schema.read(value[HEAD_BYTES:], self._target)
            return self._target.from_value(value)
        except (ValueError, RecursionError) as error:
            raise PayloadError(f"the value is not a valid {self._target.name}: {error}") from error

    def _tombstone(self) -> bytes | str | None:
        if self._may_be_none:
            return None
        if isinstance(self._target, Bytes):
            return b""
        if isinstance(self._target, Text):
            return ""
        name = self._target.name
        raise PayloadError(f"the record has no value, but {name} needs one; `{name} | None` is None for such records")
