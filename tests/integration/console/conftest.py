"""A real browser for the console's tests.

Playwright runs an event loop in the thread that uses it, so a test with a `tab` cannot call `asyncio.run`. It uses the
blocking clients of `ottla.sync`, or `run_in_thread`. Start clusters in fixtures of the module's scope, and name them
before `tab`.
"""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser

from ottla.local.cluster import LocalCluster
from tests.integration.console.secure_console import SecureConsole
from tests.integration.console.tab import ConsoleTab, launched_browser
from tests.integration.console.threads import run_in_thread


def pytest_runtest_call(item: pytest.Function) -> None:
    """Start the nodes that another test has ended: a pytest worker may take over earlier tests after later ones."""
    for fixture in item.funcargs.values():
        match fixture:
            case SecureConsole(cluster=cluster) | (LocalCluster() as cluster):
                run_in_thread(cluster.up())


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
