"""A user clicks and types through the pages of topics, groups, retries and dead letters, on three nodes."""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import Locator, Page, expect

from ottla.local.cluster import LocalCluster
from ottla.sync import Admin, Producer
from ottla.v1 import admin_pb2
from tests.integration.conftest import running
from tests.integration.console.failing_app import running_app
from tests.integration.console.tab import TIME_ZONE, ConsoleTab
from tests.support.timeouts import LONG_LEASE

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

MADE_UP_STREAM = """(event) => {
    const [original, data] = [fetch, new TextEncoder().encode(`data: ${JSON.stringify(event)}\\n\\n`)];
    const pull = async (stream) => new Promise((done) => setTimeout(done, 500, stream.enqueue(data)));
    fetch = async (url, options) =>
        url.includes("/live?") ? new Response(new ReadableStream({ pull })) : original(url, options);
}"""
HOSTILE = "../<img src=x onerror=alert(1)>/ü?#%"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """A cluster with a group that is stuck from the start, because it takes half a minute to count as stuck."""
    folder = tmp_path_factory.mktemp("pages")
    settings = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    # On a busy machine, a fenced node would move the leaders and the coordinator that the tests have just looked up.
    settings |= LONG_LEASE
    # Otherwise the controller may elect the preferred leader before a test clicks the button for it.
    settings |= {"auto.leader.rebalance.enable": "false"}
    for made in running(folder / "cluster", settings):
        send_orders(made, "parcels", [("a", {"id": 0}), ("a", {"id": 1, "fail": "hang"}), ("a", {"id": 2})])
        with running_app(folder / "shipping", made, "shipping", "parcels"):
            yield made


def send_orders(cluster: LocalCluster, topic: str, orders: list[tuple[str, dict[str, Any]]]) -> None:
    with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        if topic not in [each.name for each in admin.topics()]:
            admin.create_topic(topic, partitions=1)
        for key, order in orders:
            producer.send(topic, json.dumps(order).encode(), key=key.encode(), partition=0)


def click(within: Page | Locator, name: str) -> None:
    within.get_by_role("button", name=name, exact=True).click()


def open_dialog(page: Page, button: str) -> Locator:
    click(page, button)
    return page.get_by_role("dialog")


def submit(dialog: Locator, button: str) -> None:
    click(dialog, button)
    expect(dialog).to_have_count(0)


def rows(within: Page | Locator, table: str) -> Locator:
    return within.get_by_role("table", name=table, exact=True).locator("tbody tr[aria-rowindex]")


@pytest.mark.level("ci")
def test_a_compacted_topic_grows_only_after_a_confirmation(cluster: LocalCluster, tab: ConsoleTab) -> None:
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic("seats", partitions=1, configs={"cleanup.policy": "compact"})
        send_orders(cluster, "seats", [("a", {})])
        tab.visit(cluster.node(1).http, "/topics/seats")
        dialog = open_dialog(tab.page, "Add partitions")
        expect(dialog).to_contain_text(re.compile("deleted keys.*ottla topics copy", re.DOTALL))
        dialog.get_by_label("New number of partitions").fill("2")
        expect(dialog.get_by_role("button", name="Add and move keys")).to_be_disabled()
        dialog.get_by_label("to confirm").fill("seats")
        submit(dialog, "Add and move keys")
        expect(rows(tab.page, "Partitions")).to_have_count(2)
        admin.delete_topic("seats")


@pytest.mark.level("ci")
def test_a_topic_is_created_configured_truncated_and_deleted(cluster: LocalCluster, tab: ConsoleTab) -> None:
    page = tab.page
    tab.visit(cluster.node(1).http, "/topics")
    dialog = open_dialog(page, "Create topic")
    dialog.get_by_label("Name").fill("events")
    dialog.get_by_label("Partitions").fill("2")
    dialog.get_by_label("Old records").select_option("delete")
    dialog.get_by_label("Retention in hours").fill("2")
    submit(dialog, "Create")
    expect(rows(page, "Partitions")).to_have_count(2)
    open_dialog(page, "Add partitions").get_by_label("New number of partitions").fill("3")
    submit(dialog, "Add")
    page.get_by_label("Partition number").fill("2")
    with Admin(cluster.bootstrap) as admin:
        expect(rows(page, "Partitions")).to_have_count(1)
        expect(rows(page, "Partitions")).to_contain_text(f"Node {admin.topics(['events'])[0].partitions[2].leader_id}")
    tab.check_page()

    page.get_by_role("link", name="Settings").click()
    retention = rows(page, "Settings").filter(has=page.get_by_role("button", name="Change retention.ms"))
    expect(retention).to_contain_text(re.compile(r"7200000.*This topic"))
    expect(open_dialog(page, "Change retention.ms").get_by_label("Value")).to_have_value("7200000 ms")
    dialog.get_by_label("Value").fill("7")
    expect(dialog).to_contain_text("Add a unit, as in 7 days or 7 ms.")
    expect(dialog.get_by_role("button", name="Save")).to_be_disabled()
    dialog.get_by_label("Value").fill("1 h")
    click(dialog, "Save")
    expect(dialog).to_contain_text("Changing retention.ms from 2 h to 1 h can delete records")
    expect(dialog.get_by_role("button", name="Save and delete records")).to_be_disabled()
    expect(retention).to_contain_text("7200000")
    dialog.get_by_label("to confirm").fill("events")
    submit(dialog, "Save and delete records")
    expect(retention).to_contain_text("3600000")
    open_dialog(page, "Change retention.ms").get_by_label("Value").fill("23 h 60min")
    submit(dialog, "Save")
    expect(retention).to_contain_text("86400000")
    expect(open_dialog(page, "Reset retention.ms")).to_contain_text("-1 (no limit)")
    submit(dialog, "Reset")
    expect(retention).to_contain_text(re.compile(r"-1.*Default"))

    send_orders(cluster, "events", [("a", {})] * 5)
    page.get_by_role("navigation", name="Topic").get_by_role("link", name="Overview").click()
    open_dialog(page, "Truncate").get_by_label("Records").select_option("offset")
    dialog.get_by_label("Partition").fill("0")
    dialog.get_by_label("First offset to keep").fill("3")
    dialog.get_by_label("to confirm").fill("events")
    submit(dialog, "Delete the records")
    expect(page.locator(".stats")).to_contain_text("2 records")
    open_dialog(page, "Delete").get_by_label("to confirm").fill("event")
    expect(dialog.get_by_role("button", name="Delete the topic")).to_be_disabled()
    dialog.get_by_label("to confirm").fill("events")
    tab.expects_failed_requests = True
    submit(dialog, "Delete the topic")
    expect(rows(page, "Topics").filter(has_text="parcels")).to_have_count(1)
    expect(rows(page, "Topics").filter(has_text=re.compile("^events|__consumer_offsets"))).to_have_count(0)
    tab.check_page()
    page.get_by_label("Internal topics").check()
    expect(page.get_by_role("link", name="__consumer_offsets", exact=True)).to_be_visible()


def test_replicas_move_after_a_plan_and_a_move_is_cancelled(cluster: LocalCluster, tab: ConsoleTab) -> None:
    page, brokers = tab.page, admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
    replicas = rows(page, "Partitions").locator(".replicas .badge")
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic("moved", assignments=[[1]])
        tab.visit(cluster.node(1).http, "/topics/moved")
        dialog = open_dialog(page, "Reassign")
        dialog.get_by_label("Replicas").fill("2")
        click(dialog, "Show the plan")
        expect(rows(dialog, "Plan")).to_have_count(1)
        assert admin.topics(["moved"])[0].partitions[0].replicas == [1]
        submit(dialog, "Start moving")
        expect(replicas).to_have_text([re.compile(r"^\d$")] * 2)
        (_, second) = admin.topics(["moved"])[0].partitions[0].replicas

        def move_partition(to: str) -> None:
            open_dialog(page, "Move partition 0").get_by_label("Nodes").fill(to)
            click(dialog, "Show the plan")
            submit(dialog, "Start moving")

        move_partition(f"{second}, 1")
        click(page, "Elect preferred leaders")
        expect(rows(page, "Partitions").locator("b")).to_have_text(f"Node {second}")

        admin.alter_configs(brokers, set_={"follower.replication.throttled.rate": "1024"})
        admin.alter_topic_configs("moved", set_={"follower.replication.throttled.replicas": "*"})
        send_orders(cluster, "moved", [("a", {"text": "x" * 500_000})] * 10)
        move_partition("1, 2, 3")
        expect(page.get_by_role("progressbar", name="Partition 0")).to_be_visible()
        click(page, "Cancel the moves")
        expect(replicas).to_have_text(["1", str(second)])


def test_all_replicas_move_off_a_node(cluster: LocalCluster, tab: ConsoleTab) -> None:
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic("drained", assignments=[[1, 2], [2, 3], [3, 1]])
    tab.visit(cluster.node(1).http, "/topics/drained")
    dialog = open_dialog(tab.page, "Reassign")
    dialog.get_by_label("Goal").select_option("move_off")
    dialog.get_by_label("Node", exact=True).select_option("2")
    click(dialog, "Show the plan")
    expect(rows(dialog, "Plan")).to_have_count(2)
    submit(dialog, "Start moving")
    expect(rows(tab.page, "Partitions").locator(".replicas .badge")).to_have_text([re.compile("^[13]$")] * 6)
    tab.page.locator(".replica-map").get_by_role("img", name="Node 1").click()
    expect(tab.page.get_by_label("Partition number")).to_have_value("1")


def test_offsets_are_reset_and_records_deleted_by_local_time(cluster: LocalCluster, tab: ConsoleTab) -> None:
    page, noon = tab.page, datetime.now(ZoneInfo(TIME_ZONE)).replace(hour=12, minute=0, second=0, microsecond=0)
    noon -= timedelta(days=1)
    with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        admin.create_topic("timed", partitions=1)
        for second in range(10):
            producer.send_and_wait("timed", b"", timestamp_ms=int(noon.timestamp() + second) * 1000)
        admin.alter_group_offsets("timed", {("timed", 0): 10})
        tab.visit(cluster.node(2).http, "/groups/timed")
        dialog = open_dialog(page, "Reset offsets")
        dialog.get_by_label("Continue at").select_option("time")
        dialog.get_by_label("Time (local)").fill(f"{noon:%Y-%m-%d}T12:00:07")
        click(dialog, "Dry run")
        submit(dialog, "Reset the offsets")
        assert [each and each.offset for each in admin.group_offsets("timed").values()] == [7]
    page.get_by_role("link", name="timed-0").click()
    open_dialog(page, "Truncate").get_by_label("Records").select_option("time")
    dialog.get_by_label("Time (local)").fill(f"{noon:%Y-%m-%d}T12:00:04")
    dialog.get_by_label("to confirm").fill("timed")
    submit(dialog, "Delete the records")
    expect(page.locator(".stats")).to_contain_text("6 records")


@pytest.mark.parametrize("group", [HOSTILE, ".."])
def test_offsets_are_reset_and_a_group_is_deleted(cluster: LocalCluster, tab: ConsoleTab, group: str) -> None:
    page = tab.page
    send_orders(cluster, "other", [("a", {})])
    with Admin(cluster.bootstrap) as admin:
        admin.alter_group_offsets(group, {("parcels", 0): 3, ("other", 0): 0})
        tab.visit(cluster.node(2).http, "/groups")
        page.get_by_role("link", name=group, exact=True).click()
        expect(page.get_by_role("heading", level=1)).to_have_text(group)
        dialog = open_dialog(page, "Reset offsets")
        dialog.get_by_label("Topic").select_option("parcels")
        dialog.get_by_label("Continue at").select_option("shift")
        dialog.get_by_label("Records").fill("-2")
        click(dialog, "Dry run")
        expect(rows(dialog, "Plan")).to_contain_text("reads 2 again")
        submit(dialog, "Reset the offsets")
        open_dialog(page, "Delete offsets").get_by_label("Topic").select_option("other")
        submit(dialog, "Delete the offsets")
        assert {where.topic: it.offset for where, it in admin.group_offsets(group).items() if it} == {"parcels": 1}
        open_dialog(page, "Delete").get_by_label("to confirm").fill(group)
        tab.expects_failed_requests = True
        submit(dialog, "Delete the group")
        assert group not in [each.group_id for each in admin.groups()]


def test_a_queue_is_paused_purged_and_resumed(cluster: LocalCluster, tab: ConsoleTab, tmp_path: Path) -> None:
    page = tab.page
    send_orders(cluster, "letters", [("ann", {"id": "retry", "fail": "later"})])
    with Admin(cluster.bootstrap) as admin:
        admin.schedule("letters", "reminder", b"{}", delay=3600)
    with running_app(tmp_path, cluster, "post", "letters") as app:
        tab.visit(cluster.node(2).http, "/retries?group=post")
        expect(rows(page, "Retries")).to_have_count(1)
        tab.visit(cluster.node(2).http, "/groups/post")
        open_dialog(page, "Pause").get_by_label("Length").select_option("30 minutes")
        submit(page.get_by_role("dialog"), "Pause the group")
        expect(page.get_by_role("main")).to_contain_text("The group was paused by User:ANONYMOUS")
        expect(page.get_by_role("main")).to_contain_text("This group is paused.")
        dialog = open_dialog(page, "Purge")
        click(dialog, "Count the jobs")
        expect(dialog).to_contain_text("0 ready jobs and 1 waiting retry")
        expect(dialog).to_contain_text("This leaves 1 scheduled record for letters.")
        tab.check_page()
        send_orders(cluster, "letters", [("ann", {"id": "newer"})])
        submit(dialog, "Purge the jobs")
        submit(open_dialog(page, "Resume"), "Resume the group")
        app.wait_until_handled(["newer"])


def test_retries_and_dead_letters_reach_the_handler(cluster: LocalCluster, tab: ConsoleTab, tmp_path: Path) -> None:
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    failures = {"ann": "later", "bob": "later", "cy": "invalid", "di": "invalid", "ed": "invalid"}
    send_orders(cluster, "orders", [(key, {"id": key, "fail": how}) for key, how in failures.items()])
    with running_app(tmp_path, cluster, f"{HOSTILE} app", "orders") as app:
        tab.visit(cluster.node(2).http, "/retries")
        page.get_by_role("link", name=HOSTILE).click()
        expect(rows(page, "Retries")).to_contain_text(["ConnectionError"] * 2)
        page.get_by_role("link", name="ann", exact=True).click()
        expect(dialog).to_contain_text('"later"')
        tab.check_page()
        click(dialog, "Give up")
        expect(dialog).to_contain_text("without further attempts")
        submit(dialog, "Give up")
        expect(rows(page, "Retries")).to_have_count(1)

        page.get_by_role("navigation", name="Main").get_by_role("link", name="Dead letters").click()
        page.get_by_role("link", name=HOSTILE).click()
        page.get_by_role("link", name="cy", exact=True).click()
        expect(dialog).to_contain_text("raise ValueError")
        tab.check_page()
        open_dialog(page, "Edit").get_by_label("Value").fill('{"id": "edited"}')
        click(dialog, "Save")
        submit(dialog, "Redrive")
        app.wait_until_handled(["edited"])
        page.get_by_label("Key (exact)").fill("di")
        submit(open_dialog(page, "Discard 1 matching"), "Discard")
        page.get_by_label("Key (exact)").fill("")
        app.repair()
        page.get_by_label("Exception or message").fill("valueerror")
        expect(rows(page, "Dead letters")).to_have_text([re.compile("ed.*ValueError")])
        submit(open_dialog(page, "Redrive 1 matching"), "Redrive")
        app.wait_until_handled(["edited", "ed"])
        page.get_by_label("Exception or message").fill("")
        submit(open_dialog(page, "Redrive all 1"), "Redrive")
        app.wait_until_handled(["edited", "ed", "ann"])

        page.get_by_role("link", name="Group's retries").click()
        click(rows(page, "Retries").filter(has_text="bob"), "Retry now")
        app.wait_until_handled(["edited", "ed", "ann", "bob"])


def test_all_matching_retries_are_given_up_or_retried(cluster: LocalCluster, tab: ConsoleTab, tmp_path: Path) -> None:
    page, keys = tab.page, ["ann", "bob", "cy", "di"]
    send_orders(cluster, "bills", [(key, {"id": key, "fail": "later", "card": len(key)}) for key in keys])
    with running_app(tmp_path, cluster, "bank", "bills") as app:
        tab.visit(cluster.node(2).http, "/retries?group=bank")
        expect(rows(page, "Retries")).to_have_count(4)
        page.get_by_label("Exception or message").fill("card 3")
        submit(open_dialog(page, "Give up 2 matching"), "Give up")
        expect(rows(page, "Retries")).to_have_count(0)
        page.get_by_label("Exception or message").fill("")
        app.repair()
        click(page, "Retry all 2 now")
        expect(rows(page, "Retries")).to_have_count(0)
        assert sorted(app.handled()) == ["cy", "di"]
        page.get_by_role("link", name="Group's dead letters").click()
        expect(rows(page, "Dead letters")).to_have_text([re.compile("ann|bob")] * 2)


def test_a_stuck_group_stands_out_and_leads_to_its_record(cluster: LocalCluster, tab: ConsoleTab) -> None:
    page = tab.page
    tab.visit(cluster.node(2).http, "/groups")
    expect(rows(page, "Groups").first).to_contain_text(re.compile(r"shipping\s*Stuck"))
    tab.check_page()
    page.locator(".notice").get_by_role("link", name="shipping").click()
    notice = page.locator(".notice", has_text="This group is stuck")
    expect(notice).to_contain_text("stuck at offset 1 of parcels-0")
    expect(notice.locator("p")).to_have_count(2)
    expect(rows(page, "Members")).to_contain_text("parcels 0")
    expect(page.locator(".stats")).to_contain_text(re.compile(r"Ready\s*1\D+In progress\s*1\D+Retries\s*0"))
    expect(rows(page, "Jobs in progress")).to_contain_text(re.compile(r"parcels-0\s*1\s*a\s*1"))
    tab.check_page()
    send_orders(cluster, "parcels", [("a", {})] * 200)
    page.get_by_role("link", name="Show that record").click()
    expect(page.get_by_role("region", name="Record")).to_contain_text('"hang"')
    expect(rows(page, "Records").nth(1)).to_contain_text("hang")

    page.get_by_role("navigation", name="Main").get_by_role("link", name="Overview").click()
    lags = page.locator(".stat:has-text('Consumer lag') .stat-value, .legend:has-text('all groups') b")
    expect(lags).to_have_text([re.compile(r"\d{3}"), re.compile(".")])
    tile, legend = lags.all_inner_texts()
    assert tile == legend


def test_keys_navigate_and_the_theme_and_the_time_zone_are_kept(cluster: LocalCluster, tab: ConsoleTab) -> None:
    page = tab.page
    tab.visit(cluster.node(1).http, "/topics/parcels/messages?partition=0&offset=0")
    shown = page.get_by_role("region", name="Record").locator(".card-head p")
    expect(shown).to_contain_text(":")
    local = datetime.fromisoformat(shown.inner_text()).replace(tzinfo=ZoneInfo(TIME_ZONE))
    click(page, "UTC")
    click(page, "Dark theme")
    page.reload()
    expect(shown).to_contain_text(f"{local.astimezone(UTC):%Y-%m-%d %H:%M:%S}")
    expect(page.locator("html")).to_have_css("color-scheme", "dark")
    page.keyboard.type("gt")
    expect(page.get_by_label("Filter topics")).to_be_visible()
    page.keyboard.type("/parc")
    expect(page).to_have_url(re.compile(r"/topics\?q=parc$"))


def test_only_the_visible_rows_of_2000_topics_are_rendered(cluster: LocalCluster, tab: ConsoleTab) -> None:
    """The list is made up, because real topics would take longer than all other tests here."""
    page = tab.page
    topics = [{"name": f"topic-{each}", "partitions": each + 1, "replication_factor": 1} for each in range(2000)]
    event = {"path": "/topics", "status": 200, "body": {"topics": topics, "missing_nodes": []}}
    page.add_init_script(f"({MADE_UP_STREAM})({json.dumps(event)})")
    tab.visit(cluster.node(1).http, "/topics")
    expect(page.get_by_text("2,000 of 2,000 topics")).to_be_visible()
    page.get_by_role("group", name="Topics").evaluate("(table) => table.scrollTo(0, table.scrollHeight)")
    expect(page.get_by_role("link", name="topic-1999")).to_be_in_viewport()
    assert rows(page, "Topics").count() < 100
    click(page, "Partitions")
    expect(page.get_by_role("link", name="topic-0")).to_be_in_viewport()
    page.get_by_label("Filter topics").fill("C-199")
    expect(rows(page, "Topics")).to_have_count(11)
