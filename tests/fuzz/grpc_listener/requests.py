"""Random `ottla.v1` requests. Most have just one invalid field, since those get furthest."""

import random
from collections.abc import Iterator, Mapping
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from tests.fuzz.grpc_listener.values import EXTREMES, RATES, RIGHT, SETTINGS, STEADY
from tests.fuzz.targets import mutated

ENTRIES = (0, 1, 1, 1, 1, 2, 3)
GIVEN = {"group_instance_id": 0.05, "leader_epoch": 0.1}
"""The probability that an optional field is set. The default is 0.5."""
MANY = (2, 2, 3, 10, 50, 1000, 10_000, 10_001)
MANY_BYTES = 1 << 20
"""The size limit of a list that repeats one element."""
FAULTS = (0, 0, 0, 0, 1, 1, 1, 1, 2, 5)
# Mutually exclusive fields: a request keeps one alternative.
ALTERNATIVES: Mapping[str, tuple[tuple[str, ...], ...]] = {
    "PartitionProduce": (("batches",), ("batches",), ("records",), ("records", "sequence")),
    "ReadRequest": (
        *((), ("start",), ("start_time",), ("start_offsets",), ("partitions",), ("cursor",), ("key",), ("key_text",)),
        *(("keepalive_ms", "max_response_bytes"), ("tail",), ("key_text", "key_partition_only")),
        *(("keys", "key_texts"), ("key_texts", "key_partition_only")),
    ),
    "NewTopic": (("partitions", "replication_factor"), ("assignments",)),
}

Field = Any
"""A FieldDescriptor. It is Any because protobuf's stubs have two such types."""
Place = tuple[Message, Field]


class Requests:
    """Generates requests. The same `rng` state gives the same requests."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    def fill(self, message: Message) -> None:
        """Fill a message with valid values that refer to resources on the node."""
        descriptor: Any = message.DESCRIPTOR
        kept = ALTERNATIVES.get(descriptor.name, ())
        chosen = self._rng.choice(kept) if kept else ()
        others = {name for each in kept for name in each} - set(chosen)
        for field in descriptor.fields:
            if field.name not in others:
                self._fill(message, field)

    def _fill(self, message: Message, field: Field) -> None:
        rng = self._rng
        if _is_map(field):
            self._fill_map(getattr(message, field.name), field)
        elif field.is_repeated:
            held = getattr(message, field.name)
            for _ in range(rng.choice(ENTRIES)):
                if field.message_type is not None:
                    self.fill(held.add())
                else:
                    held.append(self._right(field))
        elif field.message_type is not None:
            inner = getattr(message, field.name)
            inner.SetInParent()
            self.fill(inner)
        elif not field.has_presence or rng.random() < GIVEN.get(field.name, 0.5):
            setattr(message, field.name, self._right(field))

    def _fill_map(self, held: Any, field: Field) -> None:
        for _ in range(self._rng.choice((0, 0, 1, 2))):
            if _map_value(field).type == FieldDescriptor.TYPE_DOUBLE:
                held[self._rng.choice(RATES)] = 1e9
            elif field.name == "priorities":
                held[self._rng.choice(list(STEADY))] = self._rng.choice(EXTREMES[FieldDescriptor.TYPE_INT32])
            elif field.name == "start_offsets":
                held[self._rng.randrange(2)] = self._rng.randrange(3)
            else:
                key, value = self._rng.choice(SETTINGS)
                held[key] = value

    def _right(self, field: Field) -> Any:
        known = RIGHT.get(f"{field.containing_type.name}.{field.name}") or RIGHT.get(field.name)
        if known is None and field.enum_type is not None:
            known = [each.number for each in field.enum_type.values]
        if known is None:
            known = EXTREMES[field.type]
        return self._rng.choice(known)

    def spoil(self, message: Message) -> None:
        """Corrupt one random field, at any depth."""
        places = list(_places(message))
        if not places:
            return
        owner, field = self._rng.choice(places)
        held = getattr(owner, field.name)
        if _is_map(field):
            key = self._rng.choice(EXTREMES[field.message_type.fields_by_name["key"].type])
            held[key] = self._rng.choice(EXTREMES[_map_value(field).type])
        elif field.is_repeated:
            self._spoil_list(held, field)
        elif field.message_type is not None or self._rng.random() < 0.1:
            owner.ClearField(field.name)
        elif field.type == FieldDescriptor.TYPE_BYTES and held and self._rng.random() < 0.7:
            setattr(owner, field.name, mutated(held, self._rng))
        else:
            setattr(owner, field.name, self._rng.choice(EXTREMES[field.type]))

    def _spoil_list(self, held: Any, field: Field) -> None:
        """Clear the list, append an unusual element, or repeat one element many times."""
        rng = self._rng
        chance = rng.random()
        if chance < 0.2:
            del held[:]
        elif field.message_type is not None and chance < 0.4:
            held.add()
        elif field.message_type is None and chance < 0.6:
            held.append(rng.choice(EXTREMES[field.type]))
        elif len(held):
            one = held[0]
            size = one.ByteSize() if field.message_type is not None else len(str(one))
            held.extend([one] * min(rng.choice(MANY), MANY_BYTES // (size + 1)))


def _places(message: Message) -> Iterator[Place]:
    """Yield every field, including those of nested messages that are set. Only the first items of a list count."""
    for field in message.DESCRIPTOR.fields:
        yield message, field
        if field.message_type is None or _is_map(field):
            continue
        held = getattr(message, field.name)
        if field.is_repeated:
            for each in held[:3]:
                yield from _places(each)
        elif message.HasField(field.name):
            yield from _places(held)


def _is_map(field: Field) -> bool:
    kind = field.message_type
    return kind is not None and bool(kind.GetOptions().map_entry)


def _map_value(field: Field) -> Field:
    return field.message_type.fields_by_name["value"]
