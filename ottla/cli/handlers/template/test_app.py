"""Fast tests with simulated retry delays, and a test with a real cluster that loses a node."""

import asyncio

import pytest
from ottla.testing import Cluster, TestApp

import app as service


@pytest.fixture
def paid(monkeypatch: pytest.MonkeyPatch) -> list[service.Order]:
    """Collect the paid orders instead of charging for them."""
    found: list[service.Order] = []

    async def take_money(order: service.Order) -> None:
        found.append(order)

    monkeypatch.setattr(service, "take_money", take_money)
    return found


def orders(customer: str, *amounts: int) -> list[tuple[str, dict[str, object]]]:
    """Return the keys and values of records."""
    return [(customer, {"customer": customer, "amount": amount}) for amount in amounts]


def test_an_order_is_paid(paid: list[service.Order]) -> None:
    with TestApp(service.app) as test:
        test.send("orders", orders("ann", 3))
        test.settle()
    assert paid == [service.Order("ann", 3)]


def test_a_wrong_order_is_a_dead_letter(paid: list[service.Order]) -> None:
    with TestApp(service.app) as test:
        test.send("orders", orders("ann", 0, 3))
        test.settle()
        assert len(test.read("SERVICE.dead-letters")) == 1
    assert paid == [service.Order("ann", 3)]


def test_orders_of_a_customer_keep_their_order_when_one_fails(
    paid: list[service.Order], monkeypatch: pytest.MonkeyPatch
) -> None:
    take_money, failures = service.take_money, [ConnectionError("the bank is down")] * 5

    async def fail_first(order: service.Order) -> None:
        if order.customer == "ann" and failures:
            raise failures.pop()
        await take_money(order)

    monkeypatch.setattr(service, "take_money", fail_first)
    with TestApp(service.app) as test:
        test.send("orders", orders("ann", 1, 2, 3) + orders("ben", 4))
        test.settle()
    assert [each.amount for each in paid] == [4, 1, 2, 3]


def test_nothing_is_lost_with_a_node(
    paid: list[service.Order], ottla_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OTTLA_BOOTSTRAP", ottla_cluster.grpc)
    ottla_cluster.topic("orders", partitions=3)

    async def serve() -> None:
        async with service.app:
            async with ottla_cluster.kill_leader("orders"):
                send = ottla_cluster.send
                await asyncio.to_thread(send, "orders", orders("ann", 1, 2, 3))
            await ottla_cluster.until(lambda: len(paid) == 3, timeout=60)

    asyncio.run(serve())
    assert [each.amount for each in paid] == [1, 2, 3]
