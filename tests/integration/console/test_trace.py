"""The command, the blocking SDK and the console's page give the same trace of a key."""

import asyncio
import json
import random

import pytest
from playwright.sync_api import expect

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin, Producer
from tests.compat.messaging.test_clean_stops import wait_until
from tests.integration.console.failing_app import running_app
from tests.integration.console.test_messages import create_topic
from tests.integration.node_logs import assert_quiet
from tests.support.three_nodes import ottla
from tests.support.timeouts import LONG_LEASE

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

KEY, CARD, MARKUP = b"\xff4711", "4111222233334444", "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    rules = [{"topics": "orders", "patterns": [r"\d{16}"]}]
    settings = LONG_LEASE | {"console.masking.rules": json.dumps(rules)}
    folder = tmp_path_factory.mktemp("trace") / "cluster"
    made = LocalCluster.init(folder, nodes=1, base_port=free_base_port(1, random.Random()), settings=settings)
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()
        assert_quiet(each.log for each in made.nodes)


def test_a_record_links_to_the_trace_of_its_key(node, tab, tmp_path):
    create_topic(node, "orders")
    with Producer(node.bootstrap) as producer:
        for failure in (None, "invalid", "later", None):
            producer.send("orders", json.dumps({"id": 1, "card": CARD + MARKUP, "fail": failure}).encode(), key=KEY)
        for _ in range(11):
            producer.send("orders", b'{"id": 2}', key=MARKUP.encode())
    expected = ["finished", "dead", "retry", "behind"]
    with running_app(tmp_path, node, "billing", "orders"), Admin(node.bootstrap) as admin:

        def states():
            return [status.state for each in admin.trace_key("orders", KEY).records for status in each.groups.values()]

        wait_until(lambda: states() == expected)
        printed = json.loads(ottla(node, "topics", "trace", "orders", KEY.hex(), "--key-format", "hex", "--json"))
        assert [each["groups"][0]["state"] for each in printed["records"]] == expected

        page = tab.page
        tab.visit(node.nodes[0].http, "/topics/orders/messages?partition=0&offset=3")
        page.get_by_role("link", name="Trace its key").click()
        expect(page.locator("td .badge")).to_have_text(["Finished", "Dead", "Waits for a retry", "Behind"])
        expect(page.get_by_role("table").last).to_contain_text(f"the bank of card ***{MARKUP} does not answer")
        assert CARD not in page.content()
        tab.check_page()

        page.get_by_label("Key (exact)").fill(MARKUP)
        page.get_by_role("button", name="Trace", exact=True).click()
        expect(page.get_by_role("heading", name=f"The latest records of {MARKUP}")).to_be_visible()
        expect(page.get_by_text("1 older record is not shown.")).to_be_visible()
        expect(page.locator("main img")).to_have_count(0)

        tab.visit(node.nodes[0].http, "/topics/orders/trace?partition=0&offset=4")
        page.get_by_role("link", name="Show the records up to it").click()
        expect(page.get_by_role("table")).to_have_count(1)
        expect(page.get_by_role("table", name="Partition 0, offset 4")).to_be_visible()
