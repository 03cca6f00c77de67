"""Keeps tabs open and scrapes metrics, in a process of its own."""

import http.client
import os
import threading
import time
import urllib.request
from collections.abc import Sequence
from multiprocessing.synchronize import Event
from urllib.parse import urlencode, urlsplit


def _keep_tab_open(url: str, paths: Sequence[str], is_watching: Event) -> None:
    query = urlencode([("path", each) for each in ("/health", *paths)])
    request = urllib.request.Request(f"{url}/api/v1/live?{query}", headers={"Accept-Encoding": "gzip"})
    while is_watching.wait():
        with urllib.request.urlopen(request, timeout=60) as stream:
            while is_watching.is_set():
                assert stream.read1(), "the node has ended a live stream"


def _scrape_every_second(urls: Sequence[str], is_watching: Event) -> None:
    """Keep one connection for each page, as Prometheus does."""
    pages = [(http.client.HTTPConnection(each.netloc, timeout=60), each.path) for each in map(urlsplit, urls)]
    while True:
        for connection, path in pages:
            is_watching.wait()
            connection.request("GET", path)
            with connection.getresponse() as page:
                assert page.status == 200, path
                page.read()
            time.sleep(1 / len(urls))


def watch_cluster(urls: Sequence[str], tabs: Sequence[Sequence[str]], scrapers: int, is_watching: Event) -> None:
    """Watch while the event is set, until killed. The first node serves all tabs. tabs: the live paths of each."""
    pages = [*(f"{url}/metrics" for url in urls), f"{urls[0]}/metrics/cluster"]
    threads = [threading.Thread(target=_keep_tab_open, args=(urls[0], paths, is_watching)) for paths in tabs]
    threads += [threading.Thread(target=_scrape_every_second, args=(pages, is_watching)) for _ in range(scrapers)]
    for thread in threads:
        thread.start()
    # A tab or a scraper that fails ends this process, which the benchmark notices.
    while all(thread.is_alive() for thread in threads):
        time.sleep(0.5)
    os._exit(1)
