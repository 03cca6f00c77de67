"""The source of the clients' random choices, such as member ids and pauses between retries."""

import random
from contextvars import ContextVar

SEEDS: ContextVar[random.Random | None] = ContextVar("ottla_seeds", default=None)
"""A simulation sets this, so that it can replay clients that other code creates."""


def new_random() -> random.Random:
    """Return a generator for one client."""
    seeds = SEEDS.get()
    return random.Random(None if seeds is None else seeds.getrandbits(64))
