"""Describes everything that nodes encode with MessagePack: their messages to each other, and metadata records.

`python -m tests.integration.formats.schemas VERSION` records the description of a release.
"""

import importlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
from msgspec import inspect

from ottla.cluster.peers.rpc import RpcMethod
from tests.support.tracked import ROOT

FOLDER = Path(__file__).parent
OPTIONAL = " (optional)"

Schemas = dict[str, str]
"""The type of each field by its path. A path has positions or names, whichever the encoding contains."""


def current_schemas() -> Schemas:
    """Describe all decoders and request methods that the modules of a node declare."""
    found: Schemas = {}
    for path in sorted((*ROOT.glob("cluster/**/*.py"), *ROOT.glob("kraft/**/*.py"))):
        source = path.read_text(encoding="utf-8")
        if "msgpack.Decoder(" not in source and "RpcMethod(" not in source:
            continue
        module = importlib.import_module(".".join(("ottla", *path.relative_to(ROOT).with_suffix("").parts)))
        for name, value in vars(module).items():
            if isinstance(value, RpcMethod):
                found |= describe(f"{value.name} request", value.requests.type)
                found |= describe(f"{value.name} reply", value.replies.type)
            elif isinstance(value, msgspec.msgpack.Decoder):
                found |= describe(f"{path.parent.name}.{path.stem}.{name}", value.type)
    return found


def describe(name: str, annotation: Any) -> Schemas:
    """Describe one message."""
    return dict(_fields(name, inspect.type_info(annotation)))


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


def breaking_changes(old: Schemas, new: Schemas) -> list[str]:
    """Return the fields that were removed, changed, or added without a default.

    New messages and new members of unions and enums are allowed; nodes may send them only at a new metadata level.
    """
    changed = [
        f"{path}: {kind} is now {new.get(path, 'missing')}" for path, kind in old.items() if new.get(path) != kind
    ]
    return changed + [
        f"{path}: earlier nodes do not send or accept it"
        for path, kind in new.items()
        if path not in old and path.rpartition("/")[0] in old and not kind.endswith(OPTIONAL)
    ]


if __name__ == "__main__":
    (FOLDER / f"{sys.argv[1]}.schemas.json").write_text(json.dumps(current_schemas(), indent=0) + "\n", "utf-8")
