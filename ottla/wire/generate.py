"""Writes `ottla/wire/messages/`: one module per API, whose classes cover all versions at once (`make wire`).

The source is kio (Kafka's own schemas as Python classes, one per version). Field names get the suffix `_ms` where
Kafka counts in milliseconds.
"""

import subprocess
import sys
from collections.abc import Iterator
from dataclasses import MISSING, fields
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID

from kio.index import load_payload_module
from kio.schema.index import PayloadEntityType, api_key_map, schema_name_map
from kio.serial._introspect import (
    EntityField,
    EntityTupleField,
    classify_field,
    get_field_tag,
    get_schema_field_type,
    is_optional,
)
from kio.static.constants import EntityType

from ottla.wire.api_versions import MESSAGES

FOLDER = Path(__file__).parent / "messages"
KINDS = {"error_code": "int16", "timedelta_i32": "int32", "timedelta_i64": "int64", "datetime_i64": "int64"}
TYPES = {"bool": "bool", "bytes": "bytes", "records": "bytes", "string": "str", "uuid": "UUID", "float64": "float"}
ZEROS = {"bool": "False", "bytes": 'b""', "str": '""', "UUID": "UUID(int=0)", "float": "0.0"}
SECRETS = ("auth_bytes", "salted_password")
"""The fields that suffice for a login. A class with one of them does not show its fields."""


class VersionedField(NamedTuple):
    """A field in one version."""

    name: str
    kind: str
    nullable: bool
    tag: int
    array: bool
    item: str
    default: Any


class MergedField:
    """A field in all versions."""

    def __init__(self, definition: VersionedField, version: int) -> None:
        self.definition = definition
        self.since = self.until = version
        self.nullable_since = version if definition.nullable else -1

    def add(self, definition: VersionedField, version: int) -> None:
        """Add the field's definition in a later version."""
        old = self.definition
        same = (old.kind, old.tag, old.array, old.item) == (
            definition.kind, definition.tag, definition.array, definition.item,
        )  # fmt: skip
        assert same, (old, definition)
        assert version == self.until + 1, f"{definition.name} is missing before version {version}"
        self.until = version
        if definition.nullable and self.nullable_since < 0:
            self.nullable_since = version
        assert definition.nullable or self.nullable_since < 0, f"{definition.name} is no longer nullable"
        self.definition = definition


class Classes:
    """The classes of one message, parts before the classes that contain them."""

    def __init__(self) -> None:
        self.fields: dict[str, list[MergedField]] = {}
        self._done: set[tuple[str, int]] = set()

    def merge_version(self, entity: type[Any], version: int) -> str:
        """Merge one version of a class and of all its parts."""
        name = entity.__name__
        merged = self.fields.setdefault(name, [])
        if (name, version) in self._done:
            return name
        self._done.add((name, version))
        after = 0
        for field in fields(entity):
            definition = self._describe_field(field, version)
            known = next((candidate for candidate in merged if candidate.definition.name == definition.name), None)
            if known is None:
                known = MergedField(definition, version)
                merged.insert(after, known)
            else:
                known.add(definition, version)
            after = merged.index(known) + 1
        return name

    def rename(self, old: str, new: str) -> None:
        """Rename a class, because request and response may have parts of the same name."""
        self.fields[new] = self.fields.pop(old)
        for merged in self.fields.values():
            for field in merged:
                if field.definition.item == old:
                    field.definition = field.definition._replace(item=new)

    def in_order(self, name: str) -> list[str]:
        """Return `name` and all its parts, parts first."""
        parts = [field.definition.item for field in self.fields[name] if field.definition.item]
        inner = [part for item in parts for part in self.in_order(item)]
        return list(dict.fromkeys([*inner, name]))

    def _describe_field(self, field: Any, version: int) -> VersionedField:
        shape = classify_field(field)
        tag = get_field_tag(field)
        item, name = "", field.name
        if isinstance(shape, EntityField | EntityTupleField):
            kind = "struct"
            item = self.merge_version(shape.type_, version)
        else:
            raw = get_schema_field_type(field)
            kind = KINDS.get(raw, raw)
            if raw.startswith(("timedelta", "datetime")):
                name = f"{name}_ms"
        # kio converts the timestamp -1 to None; here it is a number like any other.
        nullable = is_optional(field) and kind != "int64"
        return VersionedField(
            name, kind, nullable, -1 if tag is None else tag, shape.is_array, item,
            field.default,
        )  # fmt: skip


def default_of(merged: MergedField) -> str:
    """Return the Python source of a field's default."""
    definition = merged.definition
    value = definition.default
    if value is None and merged.nullable_since < 0:
        return "-1"
    if value is MISSING or (definition.array and value is not None):
        if definition.array:
            return "()"
        if merged.nullable_since >= 0:
            return "None"
        if definition.kind == "struct":
            return f"msgspec.field(default_factory={definition.item})"
        return ZEROS.get(TYPES.get(definition.kind, "int"), "0")
    if isinstance(value, timedelta):
        return str(round(value.total_seconds() * 1000))
    if isinstance(value, datetime):
        return str(round(value.timestamp() * 1000))
    if isinstance(value, bool) or value is None:
        return repr(value)
    if isinstance(value, UUID):
        return f"UUID(int={value.int})"
    if isinstance(value, int):
        return str(int(value))
    if definition.kind == "struct":
        return f"msgspec.field(default_factory={definition.item})"
    return repr(value).replace("'", '"')


def annotation_of(merged: MergedField) -> str:
    """Return the Python source of a field's type."""
    definition = merged.definition
    name = definition.item or TYPES.get(definition.kind, "int")
    name = f"tuple[{name}, ...]" if definition.array else name
    return f"{name} | None" if merged.nullable_since >= 0 else name


def class_source(
    name: str, merged: list[MergedField], base: str, root: tuple[int, int, int, int] | None
) -> Iterator[str]:
    """Return the source of one class."""
    yield f"class {name}({base}):"
    yield f'    """Kafka\'s {name}."""'
    yield ""
    for field in merged:
        yield f"    {field.definition.name}: {annotation_of(field)} = {default_of(field)}"
    if merged:
        yield ""
    if root is not None:
        key, first, last, flexible = root
        yield f"    API_KEY: ClassVar[int] = {key}"
        yield f"    VERSIONS: ClassVar[tuple[int, int]] = ({first}, {last})"
        yield f"    FLEXIBLE: ClassVar[int] = {flexible if flexible >= 0 else 'NEVER'}"
    yield "    FIELDS: ClassVar[tuple[Field, ...]] = ("
    for field in merged:
        definition = field.definition
        extra = ""
        if field.nullable_since >= 0:
            extra += f", nullable_since={field.nullable_since}"
        if definition.tag >= 0:
            extra += f", tag={definition.tag}"
        if definition.array:
            extra += ", array=True"
        if definition.item:
            extra += f", item={definition.item}"
        yield f'        Field("{definition.name}", "{definition.kind}", {field.since}, {field.until}{extra}),'
    yield "    )"
    if any(field.definition.name in SECRETS for field in merged):
        yield ""
        yield "    def __repr__(self) -> str:"
        yield f'        return "{name}([hidden])"'
    yield ""
    yield ""


def module_source(key: int, first: int, last: int) -> str:
    """Return the source of one API's module."""
    api = api_key_map[key]
    body: list[str] = []
    used_names: set[str] = set()
    kinds: tuple[tuple[PayloadEntityType, str], ...] = (
        (EntityType.request, "Request"),
        (EntityType.response, "Response"),
    )
    for kind, base in kinds:
        classes = Classes()
        flexible, root = -1, ""
        known = [v for v in range(first, last + 1) if v in schema_name_map[api]]
        for version in known:
            module = load_payload_module(key, version, kind)
            entity = next(
                member
                for member in vars(module).values()
                if getattr(member, "__type__", None) is kind and member.__module__ == module.__name__
            )
            root = classes.merge_version(entity, version)
            if entity.__flexible__ and flexible < 0:
                flexible = version
        for name in used_names.intersection(classes.fields):
            classes.rename(name, f"Response{name}")
        for name in classes.in_order(root):
            used_names.add(name)
            is_root = name == root
            body += class_source(
                name,
                classes.fields[name],
                base if is_root else "KafkaMessage",
                (key, known[0], last, flexible) if is_root else None,
            )
    text = "\n".join(body)
    imports = ["from typing import ClassVar"]
    if "UUID" in text:
        imports.append("from uuid import UUID")
    if "msgspec." in text:
        imports.append("\nimport msgspec")
    names = [symbol for symbol in ("NEVER", "Field", "KafkaMessage", "Request", "Response") if symbol in text]
    return (
        f'"""{api}, versions {first} to {last}. Generated by wire/generate.py; not to be edited."""\n\n'
        + "\n".join(imports)
        + f"\n\nfrom ottla.wire.schema import {', '.join(names)}\n\n\n"
        + text
    )


def main() -> None:
    """Write all modules."""
    for old in FOLDER.glob("*.py"):
        old.unlink()
    (FOLDER / "__init__.py").write_text(
        '"""The messages, one module an API. Generated by wire/generate.py; not to be edited."""\n'
    )
    for key, (first, last) in sorted(MESSAGES.items()):
        (FOLDER / f"{api_key_map[key]}.py").write_text(module_source(key, first, last))
    subprocess.run([sys.executable, "-m", "ruff", "format", "--quiet", str(FOLDER)], check=True)
    subprocess.run([sys.executable, "-m", "ruff", "check", "--quiet", "--fix", str(FOLDER)], check=True)


if __name__ == "__main__":
    main()
