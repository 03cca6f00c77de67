"""An unreachable store for large values uses up no attempts, although other records succeed."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from ottla import App, ClientConfig, Message, Retry
from ottla.app.large_values import LargeValues
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.errors import ClaimCheckError
from ottla.object_store.store import ObjectStoreError
from ottla.testing import TestApp


class Objects:
    """An object store in memory that can be unreachable."""

    def __init__(self) -> None:
        self.is_down = False
        self._objects: dict[str, bytes] = {}

    async def put(self, key: str, data: bytes) -> None:
        self._objects[key] = data

    async def get(self, key: str, _start: int, _size: int) -> bytes:
        if self.is_down:
            raise ObjectStoreError("no response")
        return self._objects[key]


@contextmanager
def in_outage(app: App, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[TestApp, Objects]]:
    """Run an app for half an hour in which one large value is unreachable and small records succeed."""

    async def in_this_thread(function: Any, *arguments: Any) -> Any:
        return function(*arguments)

    objects = Objects()
    monkeypatch.setattr("ottla.client.claim_checks.value_store._open", lambda _: objects)
    monkeypatch.setattr("ottla.client.claim_checks.value_store.run_in_cpu_thread", in_this_thread)
    store = ValueStore(ClientConfig({"claim.check.url": "s3://values"}))
    monkeypatch.setattr("ottla.testing.memory_cluster.LargeValues", lambda _: LargeValues(store))
    with TestApp(app) as test:
        value, headers = test.run(store.upload("orders", b"large", []))
        objects.is_down = True
        test.run(app.send("orders", value, key="ann", headers=headers))
        for _ in range(3):
            test.send("orders", [("bob", "small")])
            test.advance("10m")
        yield test, objects


@pytest.mark.parametrize("batch", [0, 10])
def test_a_record_has_all_its_attempts_when_the_store_returns(batch: int, monkeypatch: pytest.MonkeyPatch) -> None:
    app, values = App("shop"), list[str]()

    async def one(value: str) -> None:
        values.append(value)
        if value == "large":
            raise KeyError

    async def many(values: list[str]) -> None:
        for value in values:
            await one(value)

    app.listen("orders", batch=batch, retry=Retry(3))(many if batch else one)
    with in_outage(app, monkeypatch) as (test, objects):
        assert (values, test.read("shop.dead-letters")) == (["small"] * 3, [])
        objects.is_down = False
        test.settle()
        assert (values[3:], len(test.read("shop.dead-letters"))) == (["large"] * 3, 1)


@pytest.mark.parametrize(("timeout", "dead_letters"), [("0s", 1), ("25m", 1), ("35m", 0)])
def test_the_outage_timeout_ends_the_wait(timeout: str, dead_letters: int, monkeypatch: pytest.MonkeyPatch) -> None:
    app = App("shop")

    @app.listen("orders", retry=Retry(outage_timeout=timeout))
    async def handle() -> None: ...

    with in_outage(app, monkeypatch) as (test, _):
        assert len(test.read("shop.dead-letters")) == dead_letters


def test_a_record_that_no_filter_accepts_is_skipped_after_the_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    app = App("shop")

    @app.listen("orders", filter=lambda message: message.value == b"small")
    async def handle() -> None: ...

    with in_outage(app, monkeypatch) as (test, objects):
        objects.is_down = False
        test.settle()
        assert (app.report().handlers[0].filtered, test.read("shop.dead-letters")) == (1, [])


def test_a_failed_upload_uses_up_no_attempts_and_is_no_busy_loop() -> None:
    app, attempts = App("shop"), list[int]()

    @app.listen("orders", retry=Retry(3, backoff=0))
    async def handle(message: Message) -> None:
        if message.key == b"ann":
            attempts.append(message.attempt)
            raise ClaimCheckError("the record was not sent", retriable=True)

    with TestApp(app) as test:
        test.send("orders", [("ann", "")])
        test.advance("1s")
        test.send("orders", [("bob", "")])
        test.advance("19s")
        assert (len(attempts), test.read("shop.dead-letters")) == (21, [])
