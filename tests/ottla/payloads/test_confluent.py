"""Confluent's serializers are the reference: we read their output, and they read ours."""

import asyncio
import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import msgspec
import pydantic
import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from ottla.payloads.decoding import Decoder
from ottla.payloads.errors import PayloadError
from ottla.payloads.registry import SchemaRegistry
from tests.ottla.payloads import messages
from tests.ottla.payloads.registry_server import RegistryServer, registry

CONTEXT = SerializationContext("orders", MessageField.VALUE)


@pytest.fixture
def server() -> Iterator[RegistryServer]:
    with registry() as server:
        yield server


@pytest.fixture
def theirs(server: RegistryServer) -> Iterator[SchemaRegistryClient]:
    with SchemaRegistryClient({"url": server.url}) as client:
        yield client


class Item(msgspec.Struct):
    """An item of an order."""

    name: str
    price: Decimal


class Order(msgspec.Struct):
    """An order whose fields use Avro's types."""

    customer: str
    at: datetime
    items: list[Item]
    note: str | None = None


@dataclass
class OrderData:
    """An order as a dataclass, with a field that writers do not know."""

    customer: str
    at: datetime
    items: list[Item]
    colour: str = "red"


class ItemModel(pydantic.BaseModel):
    """`Item` as a pydantic model."""

    name: str
    price: Decimal


class OrderModel(pydantic.BaseModel):
    """`Order` as a pydantic model."""

    customer: str
    at: datetime
    items: list[ItemModel]
    note: str | None = None


PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}
ITEM = {
    "type": "record",
    "name": "Item",
    "namespace": "shop",
    "fields": [{"name": "name", "type": "string"}, {"name": "price", "type": PRICE}],
}


def order_schema(item: Any) -> dict[str, Any]:
    """Return the Avro schema of an order. item: the schema of an item, or its name."""
    return {
        "type": "record",
        "name": "Order",
        "namespace": "shop",
        "fields": [
            {"name": "customer", "type": "string"},
            {"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}},
            {"name": "items", "type": {"type": "array", "items": item}},
            {"name": "note", "type": ["null", "string"], "default": None},
        ],
    }


AT = datetime(2026, 5, 4, 3, 2, 1, tzinfo=UTC)
ORDER = Order("ada", AT, [Item("apple", Decimal("0.50"))])
DATA: dict[str, Any] = {
    "customer": "ada",
    "at": AT,
    "items": [{"name": "apple", "price": Decimal("0.50")}],
    "note": None,
}

MODEL = OrderModel.model_validate(DATA)


def read(server: RegistryServer, annotation: Any, value: bytes | None) -> Any:
    """Decode a value with a new registry client, which has no cached schemas."""

    async def decode() -> Any:
        return await Decoder(annotation, SchemaRegistry(server.url)).decode(value)

    return asyncio.run(decode())


def test_avro_of_confluent_becomes_structs_dataclasses_models_and_dicts(
    server: RegistryServer, theirs: SchemaRegistryClient
) -> None:
    value = AvroSerializer(theirs, json.dumps(order_schema(ITEM)))(DATA, CONTEXT)

    assert read(server, Order, value) == ORDER
    assert read(server, Order | None, value) == ORDER
    assert read(server, OrderData, value) == OrderData("ada", AT, ORDER.items)
    assert read(server, OrderModel, value) == MODEL
    assert read(server, dict, value) == DATA
    assert read(server, bytes, value) == value


def test_avro_with_references(server: RegistryServer, theirs: SchemaRegistryClient) -> None:
    """The schema `Item` is referenced twice, once by its short name."""
    theirs.register_schema("money", Schema(json.dumps(ITEM), "AVRO"))
    item = SchemaReference("shop.Item", "money", 1)
    schema = Schema(json.dumps(order_schema("Item")), "AVRO", [item])
    theirs.register_schema("order", schema)
    pair = {
        "type": "record",
        "name": "Pair",
        "fields": [{"name": "order", "type": "shop.Order"}, {"name": "free", "type": "shop.Item"}],
    }
    both = Schema(json.dumps(pair), "AVRO", [SchemaReference("shop.Order", "order", 1), item])
    value = AvroSerializer(theirs, both)({"order": DATA, "free": DATA["items"][0]}, CONTEXT)

    assert read(server, dict[str, Any], value) == {"order": DATA, "free": {"name": "apple", "price": Decimal("0.50")}}


@pytest.mark.parametrize("value", [ORDER, MODEL, DATA], ids=["struct", "model", "dict"])
def test_confluent_reads_our_avro(server: RegistryServer, theirs: SchemaRegistryClient, value: Any) -> None:
    encoder = SchemaRegistry(server.url).avro(order_schema(ITEM))
    assert AvroDeserializer(theirs)(asyncio.run(encoder.encode("orders", value)), CONTEXT) == DATA
    assert list(server.subjects) == ["orders-value"]


def test_json_both_ways(server: RegistryServer, theirs: SchemaRegistryClient) -> None:
    schema = {"title": "Order", "type": "object", "properties": {"customer": {"type": "string"}}}
    plain = json.loads(msgspec.json.encode(ORDER))
    value = JSONSerializer(json.dumps(schema), theirs)(plain, CONTEXT)

    assert read(server, Order, value) == ORDER
    assert read(server, OrderModel, value) == MODEL
    for annotation, given in ((Order, ORDER), (OrderModel, MODEL)):
        ours = asyncio.run(SchemaRegistry(server.url).json(annotation).encode("orders", given))
        assert JSONDeserializer(None, schema_registry_client=theirs)(ours, CONTEXT) == plain


MESSAGES = [
    messages.Order(customer="ada", price=messages.Money(cents=50, currency="EUR")),
    messages.Delivery(street="Main Street"),
    messages.Parcel(grams=300),
    messages.Flight(metres=1200),
]


@pytest.mark.parametrize("message", MESSAGES, ids=lambda each: each.DESCRIPTOR.name)
def test_protobuf_both_ways(server: RegistryServer, theirs: SchemaRegistryClient, message: Any) -> None:
    """This includes nested messages, and a file that imports another."""
    kind = type(message)
    value = ProtobufSerializer(kind, theirs)(message, CONTEXT)

    assert read(server, kind, value) == message
    kept = len(server.schemas)
    ours = asyncio.run(SchemaRegistry(server.url).protobuf(kind).encode("orders", message))
    assert ours == value
    assert len(server.schemas) == kept, "it was registered as another schema"
    assert ProtobufDeserializer(kind, schema_registry_client=theirs)(ours, CONTEXT) == message


def test_another_message_of_the_same_file_is_not_read_as_this_one(
    server: RegistryServer, theirs: SchemaRegistryClient
) -> None:
    value = ProtobufSerializer(messages.Delivery, theirs)(MESSAGES[1], CONTEXT)

    with pytest.raises(PayloadError, match="is a protobuf message Delivery, not Order"):
        read(server, messages.Order, value)


def test_a_registry_that_cannot_give_a_descriptor_is_no_obstacle(
    server: RegistryServer, theirs: SchemaRegistryClient
) -> None:
    value = ProtobufSerializer(messages.Parcel, theirs)(MESSAGES[2], CONTEXT)
    server.answers = [(200, b'{"schema": "syntax = ...", "schemaType": "PROTOBUF"}')]
    server.answers += [(500, b'{"message": "Internal Server Error"}')] * 3
    assert read(server, messages.Parcel, value) == MESSAGES[2]
    assert server.answers == []
