"""The default app of a scenario. Some records need retries in memory, some need the retry log, some never succeed."""

import asyncio

from ottla.app.app import App
from ottla.app.handlers.message import Message
from ottla.retries.core.policy import Exponential, Retry

app = App("flaky")


@app.listen("orders", retry=Retry(4, Exponential("200ms", "2s"), in_memory=2, outage_timeout="0s"))
async def handle_order(number: int, message: Message) -> None:
    """Take a moment, and fail for some numbers."""
    await asyncio.sleep(0.05)
    if number % 23 == 22 or (number % 7 == 6 and message.attempt <= number % 4):
        raise ValueError(f"order {number} fails")
