"""Completes the protobuf descriptors that Karapace makes from a .proto file. Those of protoc stay as they are."""

import re

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto

_MAP = re.compile(r"map<\s*(\w+)\s*,\s*([\w.]+)\s*>")
_SCALARS = {name.removeprefix("TYPE_").lower(): name for name in FieldDescriptorProto.Type.keys()}  # noqa: SIM118


def repair_descriptor(file: FileDescriptorProto) -> None:
    """Add the entry types of maps, and the oneofs of optional fields."""
    messages = list(file.message_type)
    for message in messages:
        messages += message.nested_type
        for field in message.field:
            if found := _MAP.fullmatch(field.type_name):
                _add_map_entry(message, field, found[1], found[2])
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
