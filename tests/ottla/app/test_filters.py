"""Only the records of a handler show whether it works, and not those that its filter rejects."""

import pytest

from ottla import App
from ottla.testing import TestApp


class Shop:
    """An app whose handler of payments needs a database. sibling: another handler gets the other records."""

    def __init__(self, *, sibling: bool) -> None:
        self.app = App("billing")
        self.is_down = False
        self.paid: list[str] = []
        self.others = 0
        self.app.listen("orders", filter=lambda message: message.value != b"other")(self._pay)
        if sibling:
            self.app.listen("orders")(self._count)

    async def _pay(self, value: str) -> None:
        if self.is_down or value == "wrong":
            raise ConnectionError("away")
        self.paid.append(value)

    async def _count(self) -> None:
        self.others += 1


def send_others(test: TestApp, minutes: int) -> None:
    for minute in range(minutes):
        test.send("orders", [(f"other {minute} {number}", "other") for number in range(4)])
        test.advance("1m")


@pytest.mark.parametrize("sibling", [False, True])
@pytest.mark.parametrize("payments", [1, 5, 15])
def test_records_that_a_filter_rejects_do_not_hide_an_outage(payments: int, sibling: bool) -> None:
    shop = Shop(sibling=sibling)
    shop.is_down = True
    with TestApp(shop.app) as test:
        for number in range(payments):
            test.send("orders", [(f"customer {number}", str(number))])
            send_others(test, 1)
        send_others(test, 15)
        assert not test.read("billing.dead-letters")
        assert "outage" in shop.app.health().reason
        shop.is_down = False
        test.settle()
        assert shop.app.health().ready
    assert sorted(map(int, shop.paid)) == list(range(payments))


def test_a_wrong_record_does_not_delay_a_sibling_and_is_given_up_when_its_own_handler_works() -> None:
    shop = Shop(sibling=True)
    with TestApp(shop.app) as test:
        test.send("orders", [("ann", "wrong")])
        send_others(test, 15)
        assert (shop.others, test.read("billing.dead-letters")) == (60, [])
        test.send("orders", [("bob", "right")])
        test.advance("15m")
        assert [each.key for each in test.read("billing.dead-letters")] == [b"ann"]
        assert shop.app.health().ready
