"""Charges customers for their orders, and sends receipts: `ottla run billing:app --workers 2`."""

import asyncio
import os

import msgspec

import ottla
from ottla.database import Database, Inbox, Outbox
from tables import URL, Mail, Payment, new_session

CHECK_S = float(os.environ.get("SHOP_CHECK_S", "90"))


class Order(msgspec.Struct):
    """A record of the topic "orders". Its key is the customer."""

    customer: str
    number: int
    cents: int


inbox = Inbox("billing")
outbox = Outbox(Database(URL))
app = ottla.App("billing", lifespan=outbox.running)


@app.listen("orders")
async def charge(order: Order, message: ottla.Message) -> None:
    """Charge the customer once."""
    if order.cents <= 0:
        raise ottla.DeadLetter("an order must cost something")
    if order.cents >= 1_000_000:
        await asyncio.sleep(CHECK_S)  # the bank wants to look at it
    async with new_session() as session, session.begin():
        if await inbox.first_time(session, message):
            session.add(Payment(customer=order.customer, number=order.number, cents=order.cents))
            outbox.add(session, "payments", order, key=order.customer)


@app.listen("payments")
async def send_receipt(order: Order, message: ottla.Message) -> None:
    """Write to the customer once."""
    async with new_session() as session, session.begin():
        if await inbox.first_time(session, message):
            session.add(Mail(customer=order.customer, number=order.number))
