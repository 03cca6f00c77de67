"""A handler gets what it declares, however it is made and its annotations are written."""

from functools import partial, update_wrapper
from typing import Annotated

import fastapi
import msgspec
import pydantic
import pytest

import ottla
from ottla.app.handlers.errors import AppError
from ottla.testing import TestApp


class Order(msgspec.Struct):
    cents: int


class Model(pydantic.BaseModel):
    cents: int


class Connect:
    async def __call__(self, message: ottla.Message):
        yield message.topic


class Repository(str):
    __slots__ = ()

    def __new__(cls, topic: Annotated[str, ottla.Depends(Connect())]):
        return super().__new__(cls, topic)


type Raw = bytes
type Line = str
type Maybe[T] = T | None
type Same[T] = T
type Pair[A, B] = tuple[B, A]
type Event = Model
type Tree = list[Tree] | Event
type Seen = ottla.Message
type Batch = list[Seen]
type Db = Annotated[str, ottla.Depends(Connect())]
type Lost = Missing  # noqa: F821
JSON = b'{"cents": 5}'


def handled(function, value=JSON, **options):
    """Return what the handler has passed to `note`."""
    app = ottla.App("shop")
    app.listen("orders", retry=ottla.Retry(attempts=1), **options)(function)
    noted.clear()
    with TestApp(app) as test:
        test.run(app.send("orders", value))
        test.settle()
    return noted


noted = []
note = noted.append


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (Raw, b"hello", b"hello"),
        (Line, b"hello", "hello"),
        (Line | None, b"hello", "hello"),
        (Annotated[Line, "a remark"], b"hello", "hello"),
        (Same[Raw], b"hello", b"hello"),
        (Maybe[Raw], b"hello", b"hello"),
        (Maybe[Order], None, None),
        (Maybe[Order] | int, None, None),
        (Pair[int, str], b'["a", 1]', ("a", 1)),
        (Event, JSON, Model(cents=5)),
        (Tree, b"[[%b]]" % JSON, [[Model(cents=5)]]),
    ],
    ids=str,
)
def test_an_alias_is_what_it_stands_for(annotation, value, expected):
    async def handle(value: annotation):
        note(value)

    assert handled(handle, value) == [expected]


def test_aliases_of_messages_and_batches():
    async def one(message: Seen):
        note(message.topic)

    async def many(messages: Batch, lines: list[Line]):
        note((messages[0].topic, lines))

    assert handled(one) == ["orders"]
    assert handled(many, b"hello", batch=10) == [("orders", ["hello"])]


async def charge(rate: int, order: "Order", message: ottla.Message):  # noqa: UP037
    note((rate, order, message.topic))


class Charger:
    async def __call__(self, order: Order, message: ottla.Message, rate: int = 2):
        await charge(rate, order, message)

    def plain(self, order: Order, message: ottla.Message, rate: int):
        note((rate, order, message.topic))


@pytest.mark.parametrize(
    "function",
    [
        partial(charge, 2),
        partial(charge, rate=2),
        update_wrapper(partial(charge, rate=2), charge),
        Charger(),
        partial(Charger(), rate=2),
        partial(Charger().plain, rate=2),
    ],
)
def test_partials_and_callable_objects(function):
    assert handled(function) == [(2, Order(5), "orders")]


def test_every_way_to_declare_a_dependency():
    async def handle(
        alias: Db,
        bound: Db,
        own: str = ottla.Depends(Connect()),
        theirs: str = fastapi.Depends(partial(Connect())),
        of_class: Repository = fastapi.Depends(),  # noqa: B008
    ):
        note([alias, bound, own, theirs, of_class])

    assert handled(partial(handle, bound="given")) == [["orders", "given", "orders", "orders", "orders"]]


@pytest.mark.parametrize("annotation", [Lost, list[Lost], "Missing"], ids=str)
def test_an_unknown_name_is_refused_at_the_start(annotation):
    async def handle(value: annotation): ...

    with pytest.raises(AppError, match="'Missing' is not defined"):
        handled(partial(handle))


def test_an_unknown_name_without_quotes_is_refused_at_the_start():
    async def handle(value: list[Missing] | None): ...  # noqa: F821

    with pytest.raises(AppError, match="'Missing' is not defined"):
        handled(handle)
