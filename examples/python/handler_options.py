"""Middleware, a lifespan, a router, manual acknowledgments, retry topics and a redrive."""

import time
from contextlib import asynccontextmanager

import ottla


async def timed(message: ottla.Message, call):
    began = time.perf_counter()
    try:
        return await call(message)
    finally:
        print(f"{message.topic}: {time.perf_counter() - began:.3f} s")


@asynccontextmanager
async def pool():
    print("open")
    yield
    print("closed")


app = ottla.App("shop", middleware=[timed], lifespan=pool)


refunds = ottla.Router()  # usually in a module that does not import the app


@refunds.listen("chargebacks")
async def charge_back(cents: int) -> None: ...


app.include(refunds)


@app.listen("letters", ack=ottla.Ack(manual=True))
async def post(letter: str, acknowledgment: ottla.Acknowledgment) -> None:
    print(letter)
    acknowledgment.ack()  # now or later; until then, records with the same key wait


@app.listen("shared", retry=ottla.RetryTopics(attempts=3, backoff=ottla.Exponential("1s", "1m")))
async def share(value: str) -> None: ...


async def after_the_outage() -> None:
    async with ottla.DeadLetters("billing") as letters:
        await letters.redrive(await letters.find(topic="orders", exception="ConnectionError"))
