"""Takes the screenshots that the manual shows, and measures the size and first paint of each page.

Run it on an idle machine: `make screenshots`. It needs Chromium and pngquant.
"""

import argparse
import asyncio
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, expect

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.integration.console import shop
from tests.integration.console.tab import ConsoleTab, launched_browser
from tests.support.tracked import ROOT, shown_screenshots

PAGES = {
    "overview": "/",
    "topics": "/topics",
    "topic": "/topics/orders",
    "messages": "/topics/orders/messages",
    "settings": "/topics/orders/settings",
    "groups": "/groups",
    "group": "/groups/shipping",
    "retries": "/retries?group=billing",
    "dead-letters": "/dead-letters?group=billing",
    "brokers": "/brokers",
    "clients": "/clients",
}
PAGES_AFTER_FAILOVER = {"failovers": "/failovers", "quorum": "/quorum"}
FIGURES = """() => [
    performance.getEntries().reduce((sum, each) => sum + (each.transferSize ?? 0), 0),
    performance.getEntriesByName("first-contentful-paint")[0].startTime,
    performance.now(),
]"""


@contextmanager
def running_shop() -> Iterator[LocalCluster]:
    """Run three nodes and the shop's clients."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = LocalCluster.init(Path(folder), base_port=free_base_port(3, random.Random()))
        try:
            asyncio.run(cluster.up())
            kafka = ",".join(node.kafka for node in cluster.nodes)
            command = [sys.executable, "-m", shop.__name__, cluster.bootstrap, kafka]
            with subprocess.Popen(command) as clients:
                try:
                    yield cluster
                finally:
                    clients.kill()
        finally:
            cluster.down()


def photograph_pages(browser: Browser, address: str, pages: dict[str, str], folder: Path) -> None:
    """Open each page with an empty cache, print its figures, and save it in both themes."""
    for name, path in pages.items():
        tab = ConsoleTab(browser)
        tab.visit(address, path)
        size, paint_ms, data_ms = tab.page.evaluate(FIGURES)
        print(f"{path:32}{size / 1000:5.0f} kB   first paint {paint_ms:4.0f} ms   data {data_ms:5.0f} ms", flush=True)
        # Rates need a second sample.
        tab.page.wait_for_timeout(1500)
        tab.save_screenshots(folder / name)
        assert tab.errors == []
        tab.context.close()


def photograph_failover(browser: Browser, address: str, folder: Path) -> None:
    """Kill the leader from /lab, and save the page when the node is back."""
    tab = ConsoleTab(browser)
    tab.visit(address, "/lab")
    tab.page.get_by_role("button", name="Kill the leader").click()
    expect(tab.page.get_by_text("The node was back after")).to_be_visible()
    tab.page.wait_for_timeout(8000)
    tab.save_screenshots(folder / "lab")
    tab.context.close()


def photograph_console(folder: Path, wait_s: float) -> None:
    """Save every page in both themes, after the charts have had some time to fill."""
    with running_shop() as cluster:
        address = cluster.nodes[0].http
        print(f"the console is at http://{address}; waiting {wait_s:g} s for its charts", flush=True)
        time.sleep(wait_s)
        with launched_browser() as browser:
            photograph_pages(browser, address, PAGES, folder)
            photograph_failover(browser, address, folder)
            photograph_pages(browser, address, PAGES_AFTER_FAILOVER, folder)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=ROOT / "docs" / "screenshots")
    parser.add_argument("--seconds", type=float, default=150, help="how long the charts fill before the first picture")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        photograph_console(Path(folder), options.seconds)
        options.out.mkdir(parents=True, exist_ok=True)
        for name in shown_screenshots():
            command = "pngquant", "--force", "--nofs", "--output", options.out / name, Path(folder, name)
            subprocess.run(command, check=True)
    print(f"load {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
