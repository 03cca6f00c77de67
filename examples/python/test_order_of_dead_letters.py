"""Keeps a key's records in order through dead letters and their redrive."""

import ottla
from ottla.testing import TestApp

PATIENT = ottla.Retry(attempts=3, backoff=ottla.Exponential("1h", "4h"), after_exhaustion="follow")
bank = {"open": False}
paid: list[int] = []

transfers = ottla.App("transfers")


@transfers.listen("transfers", retry=PATIENT)
async def transfer(cents: int) -> None:
    if not bank["open"]:
        raise ConnectionError("the bank is closed")
    paid.append(cents)


def test_transfers_keep_their_order_through_dead_letters() -> None:
    with TestApp(transfers) as test:
        test.send("transfers", [("ann", 1), ("ann", 2)])
        test.settle()
        bank["open"] = True
        test.send("transfers", [("ann", 3)])
        test.settle()
        assert paid == []  # a dead letter of ann's comes first
        test.redrive()
        test.settle()
    assert paid == [1, 2, 3]
