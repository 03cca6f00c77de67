"""The pages tell the truth about nodes, failovers, settings and clients."""

import re
import subprocess
import sys
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import expect

from ottla.cluster.console.views.client_loads import LISTED_MAX
from tests.integration.conftest import running
from tests.integration.console.test_lab_page import ask_api, card
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    for started in running(tmp_path_factory.mktemp("nodes"), {}):
        ask_api(started.nodes[0], "/topics", {"topic": "orders", "partitions": 24})
        yield started


def ottla(cluster, *words):
    command = [sys.executable, "-m", "ottla", *words, "--bootstrap", cluster.nodes[0].grpc]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=True)
    return done.stdout + done.stderr


def change_setting(page, name, text, hint, confirm=""):
    page.get_by_role("button", name=f"Change {name}", exact=True).click()
    page.get_by_label("Value").fill(text)
    expect(page.get_by_role("dialog")).to_contain_text(hint)
    page.get_by_role("button", name="Save").click()
    if confirm:
        page.get_by_label("to confirm").fill(confirm)
        page.get_by_label("to confirm").press("Enter")
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_settings_show_the_value_that_is_in_force(cluster, tab):
    ask_api(cluster.nodes[0], "/topics", {"topic": "strict", "partitions": 1})
    tab.visit(cluster.nodes[0].http, "/topics/strict/settings")
    change_setting(tab.page, "retention.ms", "7 days", "= 604800000", confirm="strict")
    change_setting(tab.page, "min.insync.replicas", "5", "3 is in force")
    expect(tab.page.get_by_role("table", name="Settings")).to_contain_text("604800000")
    expect(tab.page.get_by_role("table", name="Settings")).to_contain_text("3 is in force, because the topic has 3")
    tab.visit(cluster.nodes[0].http, "/topics/strict")
    expect(tab.page.get_by_text("min.insync.replicas 3 (set to 5)")).to_be_visible()
    for words in (
        ["describe", "strict"],
        ["configs", "strict"],
        ["alter", "strict", "--config", "min.insync.replicas=5"],
        ["create", "stricter", "--config", "min.insync.replicas=5"],
    ):
        assert "min.insync.replicas=3 is in force instead of 5" in ottla(cluster, "topics", *words)


def test_an_impossible_move_is_refused_in_its_plan(cluster, tab):
    page, tab.expects_failed_requests = tab.page, True
    tab.visit(cluster.nodes[0].http, "/topics/orders")
    page.get_by_role("button", name="Move partition 0").click()
    for nodes, refusal in ("1, 9", "There is no node 9"), ("1, 2, 2", "Node 2 is listed twice"):
        page.get_by_label("Nodes").fill(nodes)
        page.get_by_role("button", name="Show the plan").click()
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(refusal)
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name="Reassign").click()
    page.get_by_label("Goal").select_option("move_off")
    page.get_by_role("button", name="Show the plan").click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("or lower the replication factor")


def test_the_clients_page_shows_who_causes_errors(cluster, tab):
    node, body = cluster.nodes[0], b'{"topic": "typo", "records": [{"value": "eA=="}]}'
    for agent in [f"visitor-{number}" for number in range(LISTED_MAX)] + ["<b>till</b>"] * 5:
        headers = {"Content-Type": "application/json", "User-Agent": agent}
        with pytest.raises(HTTPError, match="404") as refusal:
            urlopen(Request(f"{node.http_url}/ottla.v1.MessagingService/Publish", body, headers), timeout=LIMIT_S)
        refusal.value.close()
    tab.visit(cluster.nodes[1].http, "/clients?period=total&q=till")
    rows = tab.page.get_by_role("table", name="Traffic").get_by_role("row")
    expect(rows.filter(has_text="<b>till</b>")).to_contain_text(
        re.compile(r"HTTP.*ANONYMOUS.*127\.0\.0\.1.*5.*UNKNOWN_TOPIC_OR_PARTITION.*typo")
    )
    expect(rows.last).to_contain_text("All other clients")
    tab.check_page()


def test_pages_agree_while_nodes_die_one_after_the_other(cluster, tab):
    page, tab.expects_failed_requests, last = tab.page, True, cluster.node(3)
    # A group makes the cluster create its own topic.
    ottla(cluster, "groups", "reset-offsets", "readers", "--topic", "orders", "--to-earliest", "--execute")
    tab.visit(last.http, "/failovers")
    cluster.kill(1)
    lanes = page.get_by_role("list", name="Partitions").get_by_role("listitem")
    expect(lanes.first).to_contain_text("orders-")
    page.get_by_role("button", name=re.compile("Show all")).click()
    expect(lanes.last).to_contain_text("__consumer_offsets-")

    cluster.kill(2)
    tab.visit(last.http, "/")
    health = page.get_by_role("region", name="Health")
    expect(health.get_by_role("heading")).to_contain_text("nodes 1 and 2 are unavailable")
    expect(health).to_contain_text("Start them with ottla local start 1 and ottla local start 2")
    tab.visit(last.http, "/lab")
    for node_id, condition in (1, "Unreachable"), (2, "Unreachable"), (3, "Fenced"):
        expect(card(tab, node_id)).to_contain_text(condition)
        expect(card(tab, node_id)).not_to_contain_text(re.compile("Leads [1-9]"))
    tab.visit(last.http, "/brokers")
    expect(page.get_by_role("table", name="Nodes").get_by_text("unreachable")).to_have_count(2)
    expect(page.get_by_text("ottla local start 2")).to_be_visible()
    tab.visit(last.http, "/topics/orders")
    expect(page.get_by_role("table", name="Partitions")).to_contain_text("2 is unreachable")
    expect(page.get_by_role("img", name="Node 2 leads 0")).to_be_visible()
    tab.check_page()

    tab.visit(last.http, "/")
    cluster.kill(3)
    expect(health).to_contain_text("This page gets no updates")
    expect(health).not_to_contain_text("quorum")
