"""Describes every type that Ottla decodes from stored data or from another node.

They are found in the source, so a new one needs no entry here. `samples` covers what has no type: layouts and names.
`python -m tests.integration.formats.schemas VERSION` records the description of a release.
"""

import ast
import importlib
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import inspect

import ottla
from ottla.cluster.peers.rpc import RpcMethod
from ottla.wire.schema import NEVER, KafkaMessage

FOLDER = Path(__file__).parent
OPTIONAL = " (optional)"
PACKAGES = ("cluster", "kraft", "storage", "migrations", "app", "retries", "database", "client/claim_checks")
PEER_MODULES = re.compile(
    r"cluster\.(peers\..*|replication\.frames|membership\.introductions|console\.(forwarded_calls|lab\..*))"
    r"|kraft\.raft\.messages"
)
TRANSIENT_MODULES = re.compile(
    r"cluster\.(console\.(routes|worker_process)|host\..*|node\.access\..*|security\.authentication\.tokens)"
)
"""They decode requests, or messages between processes of one release. What the other modules decode is stored."""
_DECODES = re.compile(r"(msgpack|json)\.(decode|Decoder)\b")

Schema = dict[str, str]
"""The type of each field by its path. A path has positions or names, whichever the encoding contains."""


class Schemas(NamedTuple):
    """Schemas by name. Only the names of request methods are sent; the others are for error messages."""

    stored: dict[str, Schema]
    peers: dict[str, Schema]


def current_schemas() -> Schemas:
    """Describe all decoders, calls of `decode`, request methods and records in Kafka's encoding."""
    found, root = Schemas({}, {}), Path(ottla.__file__).parent
    for path in sorted(path for package in PACKAGES for path in (root / package).rglob("*.py")):
        name, source = ".".join(path.relative_to(root).with_suffix("").parts), path.read_text(encoding="utf-8")
        if TRANSIENT_MODULES.fullmatch(name) or not (_DECODES.search(source) or re.search("RpcMethod|FIELDS", source)):
            continue
        names = vars(importlib.import_module(f"ottla.{name}"))
        schemas = found.peers if PEER_MODULES.fullmatch(name) else found.stored
        for encoding, annotation in _decoded_types(source):
            schemas[f"{name}: {annotation}"] = describe(eval(annotation, names), encoding)
        for value in names.values():
            if isinstance(value, RpcMethod):
                found.peers[f"{value.name} request"] = describe(value.requests.type)
                found.peers[f"{value.name} reply"] = describe(value.replies.type)
            elif _is_kafka_record(value) and value.__module__ == f"ottla.{name}":
                schemas[f"{name}: {value.__name__}"] = dict(_kafka_fields("kafka", value))
    return found


def _decoded_types(source: str) -> Iterator[tuple[str, str]]:
    """Yield the encoding and the source text of each type that a module gives to msgspec."""
    for statement in ast.parse(source).body:
        if isinstance(statement, ast.ClassDef) and statement.name == RpcMethod.__name__:
            continue
        for call in ast.walk(statement):
            if isinstance(call, ast.Call) and (match := _DECODES.search(ast.unparse(call.func))):
                by_name = [keyword.value for keyword in call.keywords if keyword.arg == "type"]
                for annotation in by_name or (call.args if match[2] == "Decoder" else ()):
                    yield match[1], ast.unparse(annotation)


def _is_kafka_record(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, KafkaMessage) and bool(value.FIELDS)


def _kafka_fields(path: str, message: type[KafkaMessage], note: str = "") -> Iterator[tuple[str, str]]:
    numbers = [f"{name}={getattr(message, name)}" for name in ("KIND", "VERSION", "FLEXIBLE") if hasattr(message, name)]
    yield path, " ".join(["struct", *numbers]) + note
    for position, field in enumerate(sorted(message.FIELDS, key=lambda field: field.tag >= 0)):
        step = f"{path}/{position if field.tag < 0 else f'tag {field.tag}'}:{field.name}"
        details = "[]" * field.array + f" in {field.since}-{field.until}" + " or null" * (field.nullable_since != NEVER)
        details += OPTIONAL * (field.tag >= 0)
        yield from _kafka_fields(step, field.item, details) if field.item else [(step, field.kind + details)]


def describe(annotation: Any, encoding: str = "msgpack") -> Schema:
    """Describe one type."""
    return dict(_fields(encoding, inspect.type_info(annotation)))


def _fields(path: str, kind: inspect.Type, note: str = "") -> Iterator[tuple[str, str]]:
    yield path, _type_name(kind) + note
    match kind:
        case inspect.StructType() | inspect.NamedTupleType() | inspect.DataclassType():
            is_array = getattr(kind, "array_like", isinstance(kind, inspect.NamedTupleType))
            for position, field in enumerate(kind.fields):
                # In an array, only the name shows that two fields of one type have changed places.
                step = f"{position}:{field.encode_name}" if is_array else field.encode_name
                # Unlike a struct, a named tuple rejects additional fields.
                may_be_added = not field.required and not isinstance(kind, inspect.NamedTupleType)
                yield from _fields(f"{path}/{step}", field.type, OPTIONAL * may_be_added)
        case inspect.UnionType():
            for each in kind.types:
                yield from _fields(f"{path}/{_type_name(each)}", each, OPTIONAL)
        case inspect.TupleType():
            for position, each in enumerate(kind.item_types):
                yield from _fields(f"{path}/{position}", each)
        case inspect.DictType():
            yield from _fields(f"{path}/key", kind.key_type)
            yield from _fields(f"{path}/value", kind.value_type)
        case inspect.CollectionType():
            yield from _fields(f"{path}/item", kind.item_type)
        case inspect.EnumType() if kind.cls.__name__ != "ErrorCode":
            # Error codes are Kafka's and have their own test.
            yield from ((f"{path}/{each.value}", each.name + OPTIONAL) for each in kind.cls)


def _type_name(kind: inspect.Type) -> str:
    if isinstance(kind, inspect.StructType) and kind.tag is not None:
        return f"tag {kind.tag}"
    return type(kind).__name__.removesuffix("Type").lower()


def breaking_changes(old: Schema, new: Schema) -> list[str]:
    """Return the fields that were removed, changed, or added without a default.

    New members of unions and enums are allowed; nodes may write them only at a new metadata level.
    """
    changed = [
        f"{path}: {kind} is now {new.get(path, 'missing')}" for path, kind in old.items() if new.get(path) != kind
    ]
    return changed + [
        f"{path}: earlier nodes do not send or accept it"
        for path, kind in new.items()
        if path not in old and path.rpartition("/")[0] in old and not kind.endswith(OPTIONAL)
    ]


def incompatible(recorded: dict[str, Schema], current: dict[str, Schema], allowed: re.Pattern[str]) -> list[str]:
    """Return the breaking changes of all recorded schemas, except the allowed ones.

    A decoder may be renamed or moved, for example into the migrations: then any other one can take its place.
    """
    problems = []
    for name, old in recorded.items():
        is_movable = ":" in name and name not in current
        candidates = [new for other, new in current.items() if other == name or (is_movable and other not in recorded)]
        changes = ([each for each in breaking_changes(old, new) if not allowed.search(each)] for new in candidates)
        problems += [f"{name} {change}" for change in min(changes, key=len, default=["is missing"])]
    return problems


def record(version: str) -> None:
    """Record the schemas of a release. Only those of stored data are kept from earlier ones."""
    for earlier in FOLDER.glob("*.peers.json"):
        earlier.unlink()
    for kind, schemas in current_schemas()._asdict().items():
        (FOLDER / f"{version}.{kind}.json").write_text(json.dumps(schemas, indent=0) + "\n", "utf-8")


if __name__ == "__main__":
    record(sys.argv[1])
