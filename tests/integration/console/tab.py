"""A browser tab with the console, and the checks that every page must pass."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal

from playwright.sync_api import Browser, ConsoleMessage, Request, expect, sync_playwright

from tests.needs import find_chromium
from tests.support.timeouts import LIMIT_S

AXE = Path(__file__).parent / "axe" / "axe.min.js"
TIMEOUT_MS = LIMIT_S * 1000
"""Generous, because a busy machine may need it."""
TIME_ZONE = "Europe/Berlin"
DESKTOP = (1360, 860)
PHONE = (390, 844)
THEMES: tuple[Literal["dark", "light"], ...] = ("dark", "light")
FAILED_REQUEST = re.compile(r"Failed to load resource|net::ERR_")
SERIOUS_FAULTS = """async (rules) => {
    const only = rules.length ? { runOnly: rules } : {};
    const { violations } = await axe.run({ resultTypes: ["violations"], preload: false, ...only });
    return violations.filter((each) => ["serious", "critical"].includes(each.impact))
        .flatMap((each) => each.nodes.map((node) => `${each.id}: ${node.html.slice(0, 200)}: ${node.failureSummary}`));
}"""
NEXT_FRAME = "() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"


@contextmanager
def launched_browser() -> Iterator[Browser]:
    """Run the system's Chromium."""
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find_chromium(), args=["--disable-gpu"])
        try:
            yield browser
        finally:
            browser.close()


class ConsoleTab:
    """A tab with its own cookies. It records the errors of the browser's console, and requests to other hosts."""

    def __init__(self, browser: Browser) -> None:
        self.context = browser.new_context(ignore_https_errors=True, timezone_id=TIME_ZONE)
        self.context.set_default_timeout(TIMEOUT_MS)
        self.page = self.context.new_page()
        self.resize(DESKTOP)
        self.errors: list[str] = []
        self.expects_failed_requests = False
        """Set by a test that kills a node or is refused: Chromium logs each failed request as an error."""
        self.page.on("console", self._note_message)
        self.page.on("pageerror", lambda error: self.errors.append(str(error.stack or error)))
        self.page.on("request", self._note_request)

    def _note_message(self, message: ConsoleMessage) -> None:
        if message.type == "error" and not (self.expects_failed_requests and FAILED_REQUEST.search(message.text)):
            self.errors.append(f"{message.text} ({message.location['url']})")

    def _note_request(self, request: Request) -> None:
        if not re.match(r"(blob:)?https?://(127\.[\d.]+|localhost):", request.url):
            self.errors.append(f"a request to another host: {request.url}")

    def resize(self, size: tuple[int, int]) -> None:
        """Change the size of the window."""
        self.page.set_viewport_size({"width": size[0], "height": size[1]})

    def visit(self, address: str, path: str = "/", scheme: str = "http") -> None:
        """Open a page of the node with this host:port, and wait until it has its data."""
        self.page.goto(f"{scheme}://{address}{path}")
        expect(self.page.get_by_role("heading", level=1)).to_be_visible()
        expect(self.page.locator(".loading")).to_have_count(0)

    def check_page(self) -> None:
        """Assert that the current view has no serious accessibility fault in either theme, and fits a phone."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE.read_text(encoding="utf-8") + ";null")
        for theme in THEMES:
            self.page.emulate_media(color_scheme=theme, reduced_motion="reduce")
            assert self.page.evaluate(SERIOUS_FAULTS, ["color-contrast"] if theme == "dark" else []) == [], theme
        self.resize(PHONE)
        self.page.wait_for_function("() => document.documentElement.scrollWidth <= innerWidth")
        self.resize(DESKTOP)

    def save_screenshots(self, stem: Path, *, phone: bool = False, full_page: bool = True) -> None:
        """Write STEM-light.png and STEM-dark.png, and optionally STEM-phone.png."""
        for theme in THEMES:
            self.page.emulate_media(color_scheme=theme)
            self.page.evaluate(NEXT_FRAME)
            self.page.screenshot(path=f"{stem}-{theme}.png", full_page=full_page, animations="disabled")
        if phone:
            self.resize(PHONE)
            self.page.evaluate(NEXT_FRAME)
            self.page.screenshot(path=f"{stem}-phone.png", full_page=full_page)
            self.resize(DESKTOP)
