"""The console behind nginx as in docs/operations/console.md, and what it says about things it cannot know."""

import random
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import expect

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin, Consumer, Producer
from tests.compat.proxies.running import running as running_proxy
from tests.integration.conftest import running
from tests.integration.console.tab import ConsoleTab
from tests.support.examples import example
from tests.support.timeouts import LONG_LEASE

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

PREFIX = "/tools/ottla"
GROUP = "team/hung"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    settings = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    yield from running(tmp_path_factory.mktemp("proxied"), settings | LONG_LEASE)


@contextmanager
def proxy(folder: Path, node: str, http_version: str = "1.1") -> Iterator[str]:
    """Run nginx in front of a node, and return its host:port. It does not tell the node the prefix."""
    location = example("console/nginx").replace("proxy_http_version 1.1", f"proxy_http_version {http_version}")
    location = re.sub(r".*X-Forwarded-Prefix.*", "", location).replace("127.0.0.1:19391", node)
    port = free_base_port(1, random.Random()) + 1
    server = f"server {{ listen 127.0.0.1:{port}; location / {{ return 404; }} {location.replace('/ottla', PREFIX)} }}"
    with running_proxy("nginx", server, port, folder):
        yield f"127.0.0.1:{port}"


def test_pages_work_under_a_prefix_and_claim_nothing_unknown(
    cluster: LocalCluster, tab: ConsoleTab, tmp_path: Path
) -> None:
    page = tab.page
    with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        admin.create_topic("orders", partitions=1)
        producer.send_and_wait("orders", b"never committed")
    with proxy(tmp_path, cluster.node(1).http) as address:
        with Consumer(cluster.bootstrap, group_id=GROUP, enable_auto_commit=False) as consumer:
            consumer.subscribe(["orders"])
            tab.visit(address, f"{PREFIX}/topics/orders/messages")
            expect(page.get_by_role("table", name="Records")).to_contain_text("never committed")
            consumer.poll(timeout_s=1)
            page.get_by_role("link", name="Groups").click()
            page.get_by_role("link", name=GROUP).click()
            expect(page).to_have_url(f"http://{address}{PREFIX}/groups/team%2Fhung")
            page.reload()
            expect(page.locator(".page-title .badge")).to_have_text("Lag unknown")
            expect(page.locator(".stat", has_text="Caught up").locator(".stat-value")).to_have_text("–")
            links = page.evaluate("[...document.links].map((link) => link.pathname)")
            assert [link for link in links if not link.startswith(f"{PREFIX}/")] == []
        page.get_by_role("link", name="Overview").click()
        expect(page.locator(".health")).to_contain_text("All 3 nodes are up")
        # As in a network where only the proxy is reachable.
        page.route("**/livez", lambda route: route.abort())
        tab.expects_failed_requests = True
    expect(page.locator(".health")).to_have_text("The health of the cluster is unknown.")
    expect(page.locator("body")).not_to_contain_text(re.compile("nodes are up|serving"))


def test_a_download_needs_a_proxy_that_notices_where_it_breaks_off(
    cluster: LocalCluster, tab: ConsoleTab, tmp_path: Path
) -> None:
    def start_download(address: str) -> None:
        tab.visit(address, f"{PREFIX}/topics/saved/messages")
        tab.page.get_by_role("button", name="Download").click()
        tab.page.get_by_role("dialog").get_by_role("button", name="Download").click()

    with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        admin.create_topic("saved", partitions=1)
        producer.send_and_wait("saved", b"whole")
    tab.expects_failed_requests = True
    with proxy(tmp_path, cluster.node(1).http, "1.0") as address:
        start_download(address)
        expect(tab.page.get_by_role("dialog").get_by_role("alert")).to_contain_text("proxy_http_version 1.1")
    with proxy(tmp_path, cluster.node(1).http) as address, tab.page.expect_download() as download:
        start_download(address)
    assert (download.value.suggested_filename, b"whole" in download.value.path().read_bytes()) == ("saved.jsonl", True)


def test_a_page_whose_stylesheet_does_not_arrive_says_so(cluster: LocalCluster, tab: ConsoleTab) -> None:
    tab.expects_failed_requests = True
    tab.page.route("**/pages/quorum.css", lambda route: route.abort())
    tab.page.goto(f"http://{cluster.node(1).http}/quorum")
    expect(tab.page.get_by_role("alert")).to_contain_text("quorum.css cannot be loaded")
