"""Opens the report in headless Chromium, which is controlled with the DevTools protocol over a pipe."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from ottla.cli.main.program import app
from tests.needs import find_chromium

FLAGS = (
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--remote-debugging-pipe",
    "--host-resolver-rules=MAP * ~NOTFOUND",
)
MESSAGES = ("Log.entryAdded", "Runtime.consoleAPICalled", "Runtime.exceptionThrown")

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]


class BrowserTab:
    """A tab that cannot resolve any host, and records its requests and console messages."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._commands, self._replies = process.stdin, process.stdout
        self._events: list[dict[str, Any]] = []
        self._session: dict[str, str] = {}
        target = self._call("Target.createTarget", url="about:blank")
        self._session = self._call("Target.attachToTarget", flatten=True, **target)
        for domain in ("Page", "Network", "Log", "Runtime"):
            self._call(f"{domain}.enable")

    def load_page(self, page: Path) -> None:
        self._call("Page.navigate", url=page.as_uri())
        self.evaluate("new Promise(done => document.readyState == 'complete' ? done() : onload = () => done())")

    def evaluate(self, expression: str) -> object:
        reply = self._call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in reply, reply
        return reply["result"].get("value")

    def requested_urls(self) -> list[str]:
        sent = (each for each in self._events if each["method"] == "Network.requestWillBeSent")
        return [each["params"]["request"]["url"] for each in sent]

    def console_messages(self) -> list[str]:
        return [str(each["params"]) for each in self._events if each["method"] in MESSAGES]

    def _call(self, method: str, **params: object) -> dict[str, Any]:
        self._commands.write(
            json.dumps({"id": 1, "method": method, "params": params, **self._session}).encode() + b"\0"
        )
        self._commands.flush()
        while "id" not in (message := self._next_message()):
            self._events.append(message)
        assert "error" not in message, message
        return dict(message["result"])

    def _next_message(self) -> dict[str, Any]:
        data = bytearray()
        while (byte := self._replies.read(1)) != b"\0":
            assert byte, "Chromium has ended"
            data += byte
        return dict(json.loads(data))


@pytest.fixture
def tab(tmp_path: Path) -> Iterator[BrowserTab]:
    # Chromium reads commands from file descriptor 3, and replies on 4.
    command = [
        "sh",
        "-c",
        'exec "$@" 3<&0 4>&1 </dev/null >&2',
        "sh",
        find_chromium(),
        *FLAGS,
        f"--user-data-dir={tmp_path}/profile",
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as process:
        try:
            yield BrowserTab(process)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def test_a_report_opens_offline_without_errors_or_requests(tab: BrowserTab, tmp_path: Path) -> None:
    CliRunner().invoke(app, f"simulate failover --seed 1 --minutes 0.2 --out {tmp_path}/out", catch_exceptions=False)
    page = tmp_path / "out" / "report.html"
    tab.load_page(page)
    assert tab.evaluate("document.querySelector('h1').innerText.split(':')[0]") == "Pass"
    assert tab.evaluate("document.querySelector('.failover rect').getBoundingClientRect().width > 0")
    assert tab.evaluate("[...document.links].filter(a => !document.querySelector(a.hash)).map(a => a.href)") == []
    fill = "name => getComputedStyle(document.querySelector('rect.' + name)).fill"
    states = ["up", "waits", "down", "paused", "partitioned", "hurt", "leads"]
    assert tab.evaluate(f"new Set({states}.map({fill})).size") == len(states)
    height = "document.querySelector('#fault-1').getBoundingClientRect().height"
    folded = tab.evaluate(height)
    assert tab.evaluate(f"document.querySelector('.timeline summary').click(); {height} > {folded}")
    assert tab.console_messages() == []
    assert tab.requested_urls() == [page.as_uri()]


def test_the_browser_notices_errors_and_requests(tab: BrowserTab, tmp_path: Path) -> None:
    page = tmp_path / "bad.html"
    page.write_text('<svg><rect width="-1"/></svg><img src="http://example.invalid/a.png">', encoding="utf-8")
    tab.load_page(page)
    assert "http://example.invalid/a.png" in tab.requested_urls()
    assert any("negative value" in each for each in tab.console_messages())
