"""Measures the first paint of the console, and the frames while a user scrolls through 2,000 topics.

Run it on an idle machine: `.venv/bin/python -m tests.integration.console.page_speed`.
"""

import argparse
import asyncio
import os
import random
import statistics
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.integration.console.tab import ConsoleTab, launched_browser

TOPICS = 2000
BROWSER_START_MS = 2000
"""Chromium is busy initializing for a moment after it starts."""
PAINTS = """async () => {
    while (!document.querySelector(".stats")) await new Promise(requestAnimationFrame);
    await new Promise(requestAnimationFrame);
    const [page] = performance.getEntriesByType("navigation");
    return [page.responseEnd, performance.getEntriesByName("first-contentful-paint")[0].startTime, performance.now()];
}"""
CHANGING_TOPICS = """(count) => {
    const topic = (_, each) => ({
        name: `tenant-${(each * 7919) % count}.events`, partitions: 6, replication_factor: 3,
        size_bytes: Math.random() * 1e9, records_in_per_s: Math.random() * 500, bytes_in_per_s: Math.random() * 1e5,
    });
    const body = () => ({ topics: Array.from({ length: count }, topic), missing_nodes: [] });
    const event = () => ({ path: "/topics", status: 200, body: body() });
    const events = [event(), event()].map((each) => new TextEncoder().encode(`data: ${JSON.stringify(each)}\\n\\n`));
    const pull = (stream) => new Promise((done) => setTimeout(done, 1000, stream.enqueue(events.reverse()[0])));
    const original = fetch;
    fetch = async (url, options) =>
        url.includes("/live?") ? new Response(new ReadableStream({ pull })) : original(url, options);
}"""
FRAMES = """async (table) => {
    const times = [await new Promise(requestAnimationFrame)];
    while (times.length <= 600) {
        table.scrollTop += 80;
        times.push(await new Promise(requestAnimationFrame));
    }
    return times.slice(1).map((each, index) => each - times[index]);
}"""


@contextmanager
def new_cluster() -> Iterator[LocalCluster]:
    """Run three nodes that have not served a page yet."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = LocalCluster.init(Path(folder), base_port=free_base_port(3, random.Random()))
        try:
            asyncio.run(cluster.up())
            yield cluster
        finally:
            cluster.down()


def print_first_paint(browser: Browser, address: str, case: str) -> None:
    """Open the overview with an empty cache."""
    tab = ConsoleTab(browser)
    tab.page.wait_for_timeout(BROWSER_START_MS)
    tab.page.goto(f"http://{address}/", wait_until="commit")
    page_ms, paint_ms, data_ms = tab.page.evaluate(PAINTS)
    print(f"{case:28}HTML {page_ms:4.0f} ms   first paint {paint_ms:4.0f} ms   figures {data_ms:4.0f} ms", flush=True)
    tab.context.close()


def print_frames(browser: Browser, address: str) -> None:
    """Scroll by 80 pixels in each frame. The list is made up in the page, and all rows change every second."""
    tab = ConsoleTab(browser)
    tab.page.add_init_script(f"({CHANGING_TOPICS})({TOPICS})")
    tab.visit(address, "/topics")
    tab.page.wait_for_timeout(BROWSER_START_MS)
    frames_ms = tab.page.get_by_role("group", name="Topics").evaluate(FRAMES)
    steps_ms, late = statistics.quantiles(frames_ms, n=100), sum(each > 25 for each in frames_ms)
    print(
        f"scrolling {TOPICS} topics: p50 {steps_ms[49]:.0f} ms, p95 {steps_ms[94]:.0f} ms, p99 {steps_ms[98]:.0f} ms; "
        f"{late} of {len(frames_ms)} frames are late"
    )
    assert tab.errors == []
    tab.context.close()


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    with new_cluster() as cluster:
        for node in cluster.nodes:
            with launched_browser() as browser:
                print_first_paint(browser, node.http, "new browser, new node")
                print_first_paint(browser, node.http, "the same again, no cache")
                print_frames(browser, node.http)
    print(f"load {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
