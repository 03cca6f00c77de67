"""Charges customers for orders: calls `charge` with each record of the topic "orders"."""

import logging

import msgspec
import ottla

log = logging.getLogger("SERVICE")

app = ottla.App("SERVICE")


class Order(msgspec.Struct):
    """The JSON value of a record. Its key is the customer."""

    customer: str
    amount: int


# When charge() fails, the order is retried, and only orders of the same customer wait for it. After ten attempts, or at
# once for a ValueError, it becomes a dead letter: see `ottla dead-letters list SERVICE`.
@app.listen("orders", retry=ottla.Retry(attempts=10, non_retryable=ValueError))
async def charge(order: Order) -> None:
    """Charge for an order. Tests can call this function directly."""
    if order.amount <= 0:
        raise ValueError(f"{order.amount} is not a valid amount")
    await take_money(order)


async def take_money(order: Order) -> None:
    """Implement your service here. This may run twice for an order, because uncommitted work is repeated after
    a crash.
    """
    log.info("%s has paid %d", order.customer, order.amount)
