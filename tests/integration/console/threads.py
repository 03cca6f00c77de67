"""Runs coroutines beside Playwright, whose event loop occupies the test's thread."""

import asyncio
from collections.abc import Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any


def run_in_thread[T](work: Coroutine[Any, Any, T]) -> T:
    """Do what `asyncio.run` does."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, work).result()
