"""A schema registry that is slow, wrong or down, and values that only resemble its format."""

import asyncio
import json
from collections.abc import Iterator
from typing import Any

import httpx2
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.payloads.avro import AvroSchema
from ottla.payloads.decoding import Decoder
from ottla.payloads.errors import PayloadError, SchemaRegistryError
from ottla.payloads.registry import SchemaRegistry
from ottla.payloads.rest import Rest
from ottla.payloads.schemas import ProtobufSchema, framed
from ottla.payloads.targets import target
from tests.ottla.payloads import messages
from tests.ottla.payloads.registry_server import RegistryServer, registry
from tests.support.timeouts import LIMIT_S


class Order(msgspec.Struct):
    """A value."""

    customer: str


ORDER = {"type": "record", "name": "Order", "fields": [{"name": "customer", "type": "string"}]}
TREE = {
    "type": "record",
    "name": "Tree",
    "fields": [
        {"name": "size", "type": {"type": "fixed", "name": "Size", "size": 1}},
        {"name": "left", "type": ["null", "Tree"]},
        {"name": "others", "type": {"type": "map", "values": {"type": "array", "items": "Tree"}}},
    ],
}


@pytest.fixture
def server() -> Iterator[RegistryServer]:
    with registry() as server:
        yield server


def test_a_schema_is_asked_for_once(server: RegistryServer) -> None:
    async def work() -> None:
        schemas = SchemaRegistry(server.url)
        value = await schemas.avro(ORDER).encode("orders", Order("ada"))
        assert value is not None
        server.requests.clear()
        some = [Decoder(Order, schemas) for _ in range(20)]
        read = await asyncio.gather(*(each.decode(value) for each in some))
        assert read == [Order("ada")] * 20
        await some[0].decode(value)

    asyncio.run(work())
    assert server.requests == ["GET /schemas/ids/1"]


async def test_a_cancelled_lookup_does_not_affect_other_waiters(server: RegistryServer) -> None:
    schemas = SchemaRegistry(server.url)
    value = await schemas.avro(ORDER).encode("orders", Order("ada"))
    decoder = Decoder(Order, schemas)
    first, second = (asyncio.ensure_future(decoder.decode(value)) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    assert await second == Order("ada")


def test_values_without_a_frame_are_read_beside_framed_ones(server: RegistryServer) -> None:
    decoder = Decoder(Order, SchemaRegistry(server.url))
    assert asyncio.run(decoder.decode(b'{"customer": "ada"}')) == Order("ada")
    assert server.requests == []


def test_a_hanging_registry_is_not_waited_for_without_end(server: RegistryServer) -> None:
    server.hangs = True
    schemas = SchemaRegistry(server.url, timeout_s=0.3)

    async def work() -> None:
        async with asyncio.timeout(LIMIT_S):
            await Decoder(Order, schemas).decode(framed(1, b"x"))

    with pytest.raises(SchemaRegistryError, match=f"at {server.url} is unavailable"):
        asyncio.run(work())


def test_a_registry_that_is_away_is_named() -> None:
    schemas = SchemaRegistry("http://127.0.0.1:9")
    with pytest.raises(SchemaRegistryError, match=r"http://127.0.0.1:9 is unavailable: .+"):
        asyncio.run(schemas.schema(1))


def test_transient_errors_are_retried(server: RegistryServer) -> None:
    server.register("orders-value", {"schema": json.dumps(ORDER)})
    server.answers = [(503, b"starting"), (500, b'{"error_code": 50003, "message": "no leader"}')]
    schemas = SchemaRegistry(server.url)
    assert asyncio.run(Decoder(Order, schemas).decode(framed(1, b"\x06ada"))) == Order("ada")
    assert len(server.requests) == 3


@pytest.mark.parametrize(
    ("status", "text", "sentence"),
    [
        (401, b"", "refused .*/schemas/ids/7.* with 401: check username and password"),
        (404, b'{"message": "Schema not found"}', "has no schema 7: the record was written with another"),
        (400, b"<html>", "with 400: <html>"),
        (200, b"<html>", "is not that of a schema registry"),
        (200, b"{}", "is not that of a schema registry"),
        (200, b" " * (17 << 20), "more than 16 MB"),
    ],
    ids=["credentials", "unknown", "html", "another-server", "no-schema", "endless"],
)
def test_registry_errors_become_readable_messages(
    server: RegistryServer, status: int, text: bytes, sentence: str
) -> None:
    server.answers = [(status, text)]
    with pytest.raises(SchemaRegistryError, match=sentence):
        asyncio.run(Decoder(Order, SchemaRegistry(server.url)).decode(framed(7, b"x")))
    assert len(server.requests) == 1


def test_credentials_are_sent(server: RegistryServer) -> None:
    server.users = {"ada:secret"}
    schemas = SchemaRegistry(server.url, username="ada", password="secret")
    assert asyncio.run(schemas.avro(ORDER).encode("orders", Order("ada"))) == framed(1, b"\x06ada")


def test_credentials_in_the_address_are_sent_and_not_shown(server: RegistryServer) -> None:
    server.users = {"ada:sec:ret"}
    schemas = SchemaRegistry(server.url.replace("//", "//ada:sec%3Aret@") + "/")
    assert asyncio.run(schemas.avro(ORDER).encode("orders", Order("ada"))) == framed(1, b"\x06ada")
    with pytest.raises(SchemaRegistryError, match="has no schema 9") as told:
        asyncio.run(schemas.schema(9))
    assert "ret" not in str(told.value)


@pytest.mark.parametrize("url", ["localhost:8081", "", "http://a:8081,http://b:8081", "http:///x"])
def test_an_invalid_address_is_rejected_at_once(url: str) -> None:
    with pytest.raises(SchemaRegistryError, match="is not an address of a schema registry"):
        SchemaRegistry(url)


def test_an_incompatible_schema_is_refused_with_the_registrys_reason(server: RegistryServer) -> None:
    server.answers = [(409, b'{"error_code": 409, "message": "READER_FIELD_MISSING_DEFAULT_VALUE"}')]
    encoder = SchemaRegistry(server.url).avro(ORDER)
    with pytest.raises(SchemaRegistryError, match=r"orders-value.* with 409: READER_FIELD_MISSING"):
        asyncio.run(encoder.encode("orders", Order("ada")))


def test_without_the_right_to_register_a_registered_schema_is_found(server: RegistryServer) -> None:
    encoder = SchemaRegistry(server.url, register=False).avro(ORDER)
    with pytest.raises(SchemaRegistryError, match="Schema not found"):
        asyncio.run(encoder.encode("orders", Order("ada")))
    server.register("orders-value", {"schema": json.dumps(ORDER)})
    assert asyncio.run(encoder.encode("orders", Order("ada"))) == framed(1, b"\x06ada")


def test_circular_references_terminate(server: RegistryServer) -> None:
    """References to types that no schema defines terminate, too."""
    other = {"name": "Other", "subject": "other", "version": 1}
    schema = json.dumps({**ORDER, "fields": [{"name": "other", "type": "Other"}]})
    server.register("other", {"schema": schema, "references": [other]})
    with pytest.raises(PayloadError, match=r"not an Avro schema|is not defined"):
        asyncio.run(Decoder(Order, SchemaRegistry(server.url)).decode(framed(1, b"x")))
    assert len(server.requests) == 2


def test_a_recursive_schema_is_read_and_ends_at_a_depth() -> None:
    """Without the limit, fastavro crashes the process on five thousand nested trees."""
    schema = AvroSchema(json.dumps(TREE))
    leaf: dict[str, Any] = {"size": b"1", "left": None, "others": {}}
    tree = {"size": b"2", "left": leaf, "others": {"more": [leaf, {**leaf, "left": leaf}]}}
    assert schema.read(schema.write(tree), target(dict)) == tree
    for deep in (b"1\x02" * 1000 + b"1\x00\x00" + b"\x00" * 1000, b"1\x02" * 5_000_000):
        with pytest.raises(PayloadError, match="does not match its Avro schema"):
            schema.read(deep, target(dict))


AVRO = [AvroSchema(json.dumps(TREE)), AvroSchema(json.dumps(ORDER))]


@given(st.sampled_from(AVRO), st.binary())
def test_random_bytes_raise_only_payload_errors(schema: AvroSchema, payload: bytes) -> None:
    try:
        read = schema.read(payload, target(dict[str, Any]))
    except PayloadError:
        return
    assert schema.write(read)


@pytest.mark.parametrize(
    "payload", [b"", b"\x02", b"\x01", b"\xff" * 10_000_000, b"\xfe\xff\xff\xff\x0f" + b"\x00" * 10_000_000]
)
def test_message_indexes_are_bounded(payload: bytes) -> None:
    with pytest.raises(PayloadError, match=r"the value (does not say which|names a message nested in)"):
        ProtobufSchema("").read(payload, target(messages.Money))


@pytest.mark.virtual_time
async def test_a_registry_that_needs_half_of_the_timeout_is_reached(monkeypatch):
    async def attempt(_rest, _method, _path, _body, limit_s):
        await asyncio.sleep(min(5, limit_s))
        if limit_s < 5:
            raise httpx2.ConnectTimeout("")
        return b"[]"

    monkeypatch.setattr(Rest, "_attempt_request", attempt)
    assert await Rest("http://registry", None, None, 10).get("/subjects", list) == []
