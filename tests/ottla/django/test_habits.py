"""What a Django user writes works, or raises where it is written. None of it needs Django's settings."""

from collections.abc import Callable
from datetime import date
from functools import wraps
from typing import Annotated, Any
from uuid import UUID

import pytest
from asgiref.sync import sync_to_async
from django.db import transaction
from django.utils.functional import lazystr
from django.utils.safestring import SafeString

from ottla import App, AppError, Depends
from ottla.database.outbox import record_columns
from ottla.payloads import encoding
from ottla.testing import TestApp


def outbox_columns(value: object, key: Any) -> tuple[bytes, bytes | None]:
    columns = record_columns("mails", value, key, (), None, None, None)
    return columns["value"], columns["key"]


@pytest.mark.parametrize("kind", [SafeString, lazystr])
def test_rendered_templates_and_lazy_strings_are_text(kind: Callable[[str], Any]) -> None:
    text, app = kind("Hi"), App("shop")
    assert outbox_columns(text, text) == (b"Hi", b"Hi")
    assert outbox_columns({text: [text]}, None) == (b'{"Hi":["Hi"]}', None)
    assert type(encoding.to_data({"body": text})["body"]) is str
    with TestApp(app) as test:
        test.run(app.send("mails", {"body": text}, key=text))
        assert [(record.key, record.value) for record in test.read("mails")] == [(b"Hi", b'{"body":"Hi"}')]


def test_a_key_that_would_get_quotes_is_refused() -> None:
    assert [outbox_columns(None, key)[1] for key in (7, '"ann"', b'"bob"')] == [b"7", b'"ann"', b'"bob"']
    for key in (UUID(int=1), date(2030, 1, 2)):
        with pytest.raises(TypeError, match=r"neither text nor bytes: pass str\(key\)"):
            outbox_columns(None, key)


def test_an_app_refuses_a_uuid_as_a_key_in_a_test_as_on_a_cluster() -> None:
    app = App("shop")
    key: Any = UUID(int=1)
    with TestApp(app) as test, pytest.raises(TypeError, match=r"the key UUID.* str\(key\)"):
        test.run(app.send("orders", "", key=key))


async def charge() -> None: ...


def logged(function: Callable[[], Any]) -> Callable[[], Any]:
    @wraps(function)
    def call() -> Any:
        return function()

    return call


class Billing:
    @transaction.atomic
    async def __call__(self) -> None: ...


@pytest.mark.parametrize(
    "function",
    [
        Billing(),
        Billing().__call__,
        transaction.atomic(charge),
        transaction.atomic(using="other")(charge),
        logged(transaction.atomic(logged(charge))),
        transaction.atomic(sync_to_async(lambda: None)),
    ],
)
def test_a_transaction_around_an_async_function_raises(function: Any) -> None:
    async def handle(_: Annotated[None, Depends(function)]) -> None: ...

    app = App("shop")
    definitions: list[Callable[[], object]] = [
        lambda: app.listen("orders")(function),
        lambda: app.every("1m", name="report")(function),
        lambda: app.listen("orders")(handle),
        lambda: App("shop", middleware=[function]),
    ]
    for define in definitions:
        with pytest.raises(AppError, match=r"transaction\.atomic .* sync_to_async"):
            define()


def test_a_transaction_around_a_plain_function_is_accepted() -> None:
    app, plain = App("shop"), transaction.atomic(lambda: None)
    functions: list[Any] = [plain, sync_to_async(plain), logged(charge)]
    for number, function in enumerate(functions):
        app.listen(f"topic-{number}")(function)
