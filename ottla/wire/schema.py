"""Descriptions of messages: their fields, and the versions in which each field exists.

The generated classes of `wire.messages` have these descriptions; `wire.codec` compiles them to readers and writers.
Source of the format: Kafka's protocol guide, KIP-482 (tagged fields) and KIP-893 (nullable structs).
"""

from typing import ClassVar, NamedTuple

import msgspec

NEVER = 32767
"""A version that does not exist: it is later than every other."""


class Field(NamedTuple):
    """A field. `kind`: the name of a primitive type, or "struct"; `item` is then its class.

    since, until: the first and last version that has it. nullable_since: the first version in which it may be null.
    tag: its number if it is a tagged field, else -1. array: whether it is a list of `kind`.
    """

    name: str
    kind: str
    since: int
    until: int
    nullable_since: int = NEVER
    tag: int = -1
    array: bool = False
    item: "type[KafkaMessage] | None" = None


class KafkaMessage(msgspec.Struct, kw_only=True, gc=False):
    """A message, or a part of one. Fields that do not exist in the peer's version keep their defaults."""

    FIELDS: ClassVar[tuple[Field, ...]] = ()


class Request(KafkaMessage):
    """A request's body. VERSIONS: the first and last supported version; FLEXIBLE: the first flexible version
    (KIP-482).
    """

    API_KEY: ClassVar[int] = -1
    VERSIONS: ClassVar[tuple[int, int]] = (0, 0)
    FLEXIBLE: ClassVar[int] = NEVER


class Response(KafkaMessage):
    """A response's body."""

    API_KEY: ClassVar[int] = -1
    VERSIONS: ClassVar[tuple[int, int]] = (0, 0)
    FLEXIBLE: ClassVar[int] = NEVER
