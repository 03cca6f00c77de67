"""Charges customers for their orders, one at a time for each customer: `ottla run service:app --workers 3`."""

import bank
import msgspec
import ottla

app = ottla.App("billing")


class Order(msgspec.Struct):
    """A record of the topic "orders". Its key is the customer."""

    customer: str
    number: int
    amount: int


# While the bank is unavailable, orders are retried. An order that the bank refuses becomes a dead letter at once.
retry = ottla.Retry(10, ottla.Exponential("200ms", "5s"), non_retryable=bank.RefusedError)


@app.listen("orders", retry=retry)
def pay(order: Order) -> None:
    """Charge the customer for an order."""
    bank.transfer(order.customer, order.number, order.amount)
