"""A real browser for the console's tests.

Playwright runs an event loop in the thread that uses it, so a test with a `tab` cannot call `asyncio.run`. It uses the
blocking clients of `ottla.sync`, or `run_in_thread`. Start clusters in fixtures of the module's scope, and name them
before `tab`.
"""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser

from tests.integration.console.tab import ConsoleTab, launched_browser


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Headless Chromium."""
    with launched_browser() as launched:
        yield launched


@pytest.fixture
def tab(browser: Browser) -> Iterator[ConsoleTab]:
    """A new tab. The test fails if the browser's console shows an error."""
    opened = ConsoleTab(browser)
    yield opened
    opened.context.close()
    assert opened.errors == []
