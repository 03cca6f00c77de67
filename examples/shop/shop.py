"""Customers place an order several times a second: `python shop.py`."""

import asyncio
import os
import random

from sqlalchemy.exc import SQLAlchemyError

from ottla.database import Database, Outbox
from tables import URL, Base, Customer, Order, engine, new_session

CUSTOMERS = [f"customer-{number}" for number in range(30)]
PAUSE_S = float(os.environ.get("SHOP_PAUSE_S", "0.2"))

outbox = Outbox(Database(URL))


async def order(name: str, cents: int) -> None:
    """Store an order, and tell billing about it."""
    async with new_session() as session, session.begin():
        # The lock gives the orders of a customer their sequence.
        customer = await session.get_one(Customer, name, with_for_update=True)
        customer.orders += 1
        session.add(Order(customer=name, number=customer.orders, cents=cents))
        outbox.add(session, "orders", {"customer": name, "number": customer.orders, "cents": cents}, key=name)


async def open_shop() -> None:
    """Create the tables and the customers."""
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    async with new_session() as session, session.begin():
        for name in CUSTOMERS:
            if await session.get(Customer, name) is None:
                session.add(Customer(name=name, orders=0))


async def main() -> None:
    """Until somebody stops it."""
    await open_shop()
    rng = random.Random()
    async with outbox.running():
        while True:
            # One in a hundred is expensive, and one in a hundred is wrong.
            cents = rng.choice([0, 1_000_000, *range(100, 5000, 50)])
            try:
                await order(rng.choice(CUSTOMERS), cents)
            except (SQLAlchemyError, OSError) as error:
                print("please try again later:", type(error).__name__)
            await asyncio.sleep(PAUSE_S)


if __name__ == "__main__":
    asyncio.run(main())
