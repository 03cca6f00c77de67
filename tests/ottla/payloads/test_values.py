"""Converts values to annotated types and back, without a schema registry."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Any, TypedDict

import attrs
import msgspec
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.payloads.decoding import Decoder
from ottla.payloads.encoding import encode
from ottla.payloads.errors import AnnotationError, PayloadError
from tests.ottla.payloads import messages


class Order(msgspec.Struct):
    """An order as a msgspec struct, encoded as JSON."""

    customer: str
    cents: int = 0
    at: datetime | None = None


@dataclass
class OrderData:
    """An order as a dataclass."""

    customer: str
    cents: int = 0


@attrs.define
class OrderAttrs:
    """An order as an attrs class."""

    customer: str
    cents: int = 0


class OrderDict(TypedDict):
    """An order as a TypedDict."""

    customer: str
    cents: int


class OrderModel(pydantic.BaseModel):
    """An order as a pydantic model."""

    customer: str
    cents: int = 0


class Stranger:
    """A class that no decoder supports."""


class WithStranger(msgspec.Struct):
    """Contains an unsupported type, which msgspec itself would report only with the first record."""

    others: dict[str, list[Stranger]]


def decode(annotation: Any, value: bytes | None) -> Any:
    """Decode a value in the same way as for a handler."""
    return asyncio.run(Decoder(annotation).decode(value))


PAIRS = [
    (bytes, b"\x00\xff"),
    (str, "grüß dich"),
    (str | None, "null"),
    (Annotated[str, "its name"], "null"),
    (int, 7),
    (dict, {"customer": "ada", "cents": [1, None]}),
    (Any, [1, "two"]),
    (Order, Order("ada", 5, datetime(2026, 1, 2, tzinfo=UTC))),
    (Order | None, Order("ada")),
    (list[Order], [Order("ada"), Order("bob")]),
    (OrderData, OrderData("ada", 5)),
    (OrderAttrs, OrderAttrs("ada", 5)),
    (OrderDict, {"customer": "ada", "cents": 5}),
    (OrderModel, OrderModel(customer="ada")),
    (OrderModel | None, OrderModel(customer="ada")),
    (dict[str, OrderModel], {"first": OrderModel(customer="ada")}),
    (messages.Money, messages.Money(cents=5)),
    (messages.Money | None, messages.Money(cents=5)),
]


@pytest.mark.parametrize(("annotation", "value"), PAIRS, ids=lambda each: str(each)[:30])
def test_decoding_restores_the_value(annotation: Any, value: Any) -> None:
    assert decode(annotation, encode(value)) == value


@given(st.builds(Order, st.text(), st.integers(-(2**63), 2**63 - 1), st.datetimes(timezones=st.just(UTC))))
def test_every_struct_comes_back(order: Order) -> None:
    assert decode(Order, encode(order)) == order


@pytest.mark.parametrize(
    ("annotation", "expected"),
    [
        (bytes, b""),
        (str, ""),
        (bytes | None, None),
        (Annotated[str, "its name"], ""),
        (Annotated[Order | None, "if there is one"], None),
        (Order | None, None),
        (OrderModel | None, None),
        (Any, None),
    ],
    ids=str,
)
def test_a_tombstone_is_none_where_that_is_allowed(annotation: Any, expected: Any) -> None:
    assert decode(annotation, None) == expected
    assert encode(None) is None


@pytest.mark.parametrize(
    ("annotation", "value", "reason"),
    [
        (Order, None, r"the record has no value.* `Order \| None`"),
        (Order, b"", "the value is not a valid Order: .*truncated"),
        (Order, b'{"customer": 5}', r"valid Order: Expected `str`, got `int` - at `\$.customer`"),
        (list[Order], b'[{"customer": 5}]', r"valid list\[.*Order\]: .*\$\[0\].customer"),
        (OrderModel, b'{"cents": "x"}', r"(?s)valid OrderModel: .*customer.*cents"),
        (str, b"\xff", "valid str: 'utf-8' codec"),
        (messages.Money, b"\x0a", "valid Money: "),
        (Order, b'{"customer":' * 1_000_000, "valid Order: "),
        (list, b"[" * 10_000_000, "valid list: (maximum recursion|Stack overflow)"),
        (Order, b"\xff" * 10_000_000, "valid Order: "),
        (OrderModel, b"{" * 10_000_000, "valid OrderModel: "),
        (messages.Money, b"\xff" * 10_000_000, "valid Money: "),
    ],
    ids=range(12),
)
def test_a_decoding_error_states_its_reason(annotation: Any, value: bytes | None, reason: str) -> None:
    with pytest.raises(PayloadError, match=reason) as told:
        decode(annotation, value)
    assert len(str(told.value)) < 3000


@pytest.mark.parametrize(
    ("annotation", "named"),
    [
        (Stranger, "Stranger cannot be read from a record"),
        (Stranger | None, r"Stranger \| None cannot be read"),
        (WithStranger, "WithStranger .* Stranger is not a struct"),
        (Order | OrderData, r"Order \| .*OrderData cannot be read"),
        (messages.Money | Order, "cannot be read"),
    ],
    ids=str,
)
def test_an_annotation_that_nothing_fits_is_named_at_once(annotation: Any, named: str) -> None:
    with pytest.raises(AnnotationError, match=named):
        Decoder(annotation)


def test_a_value_without_a_json_form_is_rejected() -> None:
    with pytest.raises(PayloadError, match=r"list cannot be written .* Stranger is not a struct"):
        encode([Stranger()])
