"""Avro, with fastavro: schemas with their references, and data in their format."""

import io
import json
from collections.abc import Mapping
from typing import Any

from ottla.payloads.errors import PayloadError
from ottla.payloads.schemas import Schema
from ottla.payloads.targets import Target

try:
    import fastavro
    from fastavro.repository import AbstractSchemaRepository
    from fastavro.schema import SchemaParseException, load_schema
except ModuleNotFoundError as error:
    error.add_note("`pip install 'ottla[schemas]'` installs the Avro library")
    raise

DEPTH_MAX = 50
"""The maximum nesting depth of a recursive schema's records. fastavro itself crashes the process at some thousands."""
NAMED = ("record", "error", "enum", "fixed")
UNREADABLE = (EOFError, ValueError, LookupError, TypeError, ArithmeticError, RecursionError)
"""The errors that fastavro raises for data that does not match its schema."""


class AvroSchema(Schema):
    """An Avro schema. Objects are filled by field names; fields with defaults may be missing."""

    def __init__(self, text: str, others: Mapping[str, str] | None = None) -> None:
        """Raises PayloadError.

        Args:
            others: The texts of the referenced schemas, by the names of their types.
        """
        try:
            self._parsed = load_schema("", repo=_Repository({"": text, **(others or {})}))
            self._bounded = fastavro.parse_schema(_Levels(self._parsed).bounded())
        except (SchemaParseException, *UNREADABLE) as error:
            raise PayloadError(f"this is not an Avro schema: {error!r}: {text[:200]}") from error

    def read(self, payload: bytes, target: Target) -> Any:
        """Decode Avro data and convert it to the target type."""
        try:
            datum = fastavro.schemaless_reader(io.BytesIO(payload), self._bounded, None)
        except UNREADABLE as error:
            raise PayloadError(f"the value does not match its Avro schema: {error!r}") from error
        return target.from_avro(datum)

    def write(self, datum: Any) -> bytes:
        """Encode an object. Raises PayloadError if it does not match the schema."""
        written = io.BytesIO()
        try:
            fastavro.schemaless_writer(written, self._parsed, datum)
        except UNREADABLE as error:
            raise PayloadError(f"the object does not match its Avro schema: {error}") from error
        return written.getvalue()


class _Repository(AbstractSchemaRepository):
    """Gives fastavro the types that a schema references."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._texts = dict(texts)

    def load(self, name: str) -> Any:
        """Return the schema with this name, once. A second request means that the schema's text does not define the
        type, and fastavro would repeat it forever.
        """
        text = self._texts.pop(name, None)
        if text is None:
            raise PayloadError(f"the schema refers to {name}, which is not defined")
        return json.loads(text)


class _Levels:
    """Limits the depth of a recursive schema: its record Node becomes Node_0, which contains Node_1, and so on.

    So fastavro never recurses deeper than DEPTH_MAX, whatever the data contains.
    """

    def __init__(self, parsed: Any) -> None:
        """The parsed schema must define each type where it first names it."""
        self._parsed = parsed
        self._types: dict[str, dict[str, Any]] = {}
        self._is_recursive = False
        self._defined: set[str] = set()
        self._collect(parsed, ())

    def bounded(self) -> Any:
        """Return the schema with limited depth; unchanged if it is not recursive."""
        return self._at(self._parsed, 0) if self._is_recursive else self._parsed

    def _collect(self, schema: Any, within: tuple[str, ...]) -> None:
        if isinstance(schema, list):
            for branch in schema:
                self._collect(branch, within)
        elif isinstance(schema, str):
            self._is_recursive |= schema in within
        elif schema["type"] in NAMED:
            self._types[schema["name"]] = schema
            for field in schema.get("fields", ()):
                self._collect(field["type"], (*within, schema["name"]))
        else:
            for part in ("items", "values"):
                if part in schema:
                    self._collect(schema[part], within)

    def _at(self, schema: Any, level: int) -> Any:
        if isinstance(schema, list):
            return [self._at(branch, level) for branch in schema]
        if isinstance(schema, str):
            if schema not in self._types:
                return schema
            schema = self._types[schema]
        if schema["type"] not in NAMED:
            inner = {part: self._at(schema[part], level) for part in ("items", "values") if part in schema}
            return {**schema, **inner}
        name = f"{schema['name']}_{level}"
        if name in self._defined:
            return name
        self._defined.add(name)
        if "fields" not in schema:
            return {**schema, "name": name}
        if level == DEPTH_MAX:
            return {"type": "enum", "name": name, "symbols": []}
        fields = [{**field, "type": self._at(field["type"], level + 1)} for field in schema["fields"]]
        return {"type": schema["type"], "name": name, "fields": fields}
