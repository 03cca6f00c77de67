"""The console lists, counts and cancels scheduled records, within the user's rights and the masking rules."""

import json
import re

import pytest
from playwright.sync_api import expect

from ottla.client.security.acl_roles import TOPIC, allowing_acls
from ottla.console_worker.scheduled_records import PAGE_SIZE
from ottla.retries.core.message_id import RETRY_ORIGIN
from ottla.sync import Admin, Producer
from tests.integration.console.operations_client import running_secure_node
from tests.integration.console.tab import NEXT_FRAME
from tests.integration.console.test_confirmed_actions import add_user, visit
from tests.integration.console.test_topic_and_group_pages import click, open_dialog, rows, submit

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

CARD, MARKUP, HOUR_S, TABLE = "4111222233334444", "<img src=x onerror=alert(1)>", 3600, "Scheduled records"


@pytest.fixture(scope="module")
def api(tmp_path_factory, read_only):
    """Both nodes start before the browser, which occupies the thread's event loop."""
    rules = [{"topics": "cards", "fields": ["card"]}]
    settings = {"offsets.topic.num.partitions": "1", "console.masking.rules": json.dumps(rules)}
    yield from running_secure_node(tmp_path_factory.mktemp("scheduled"), settings)


@pytest.fixture(scope="module")
def read_only(tmp_path_factory):
    yield from running_secure_node(tmp_path_factory.mktemp("read-only"), {"console.read.only": "true"})


@pytest.fixture(scope="module")
def admin(api):
    with Admin(api.cluster.admin_access()) as client:
        yield client


def schedule(admin, topic, *names):
    admin.create_topic(topic, partitions=1)
    for number, name in enumerate(names):
        admin.schedule(topic, name, b"later", key=name.encode(), delay=HOUR_S + number)


def cancel_first(page):
    click(rows(page, TABLE).first, "Cancel")
    submit(page.get_by_role("dialog"), "Cancel the record")


def test_the_list_and_the_trace_show_what_waits_masked_and_as_text(api, admin, tab):
    value = json.dumps({"card": CARD, "note": MARKUP}).encode()
    admin.create_topic("cards", partitions=1)
    admin.schedule("cards", MARKUP, value, key=b"4711", delay=HOUR_S)
    admin.schedule("cards", "report", None, key=b"\xff", cron="0 6 29 2 *", time_zone="Asia/Tokyo")
    admin.schedule("cards", "keyless", CARD.encode(), cron="* * * * * *")
    admin.alter_topic_configs("cards", set_={"cleanup.policy": "compact"})
    api.get_when("/topics/cards/scheduled-count", lambda count: count["held"])

    page = visit(tab, api, "/topics/cards")
    page.get_by_role("link", name="Scheduled").click()
    expect(rows(page, TABLE)).to_contain_text(
        [re.compile(r"keyless.*hidden by a masking rule.*Held back.*key"), '"card":"***"', "0 6 29 2 * Asia/Tokyo"]
    )
    expect(page.locator(".stat-value")).to_have_text(["3", "1"])
    assert CARD not in page.content()
    expect(page.locator("main img")).to_have_count(0)
    tab.check_page()

    visit(tab, api, "/topics/cards/trace?key=4711")
    expect(page.get_by_text("No record in the topic has this key.")).to_be_visible()
    expect(rows(page, TABLE)).to_contain_text([MARKUP])
    assert CARD not in page.content()
    tab.check_page()

    # A record that a retry topic has copied keeps the rules of its origin.
    admin.create_topic("copies", partitions=1)
    headers = [{"key": f"{RETRY_ORIGIN}topic", "valueText": "cards"}]
    request = {"topic": "copies", "records": [{"valueText": value.decode(), "headers": headers}], "delayMs": 3_600_000}
    assert api.ask_listener("POST", "/ottla.v1.MessagingService/Publish", request).status == 200
    (copy,) = api.do("GET", "/topics/copies/messages/scheduled")["records"]
    assert json.loads(copy["value"]["text"])["card"] == "***"


def test_pages_and_the_filter_say_what_they_cover(api, admin, tab):
    schedule(admin, "many", *map(str, range(PAGE_SIZE + 2)))
    page = visit(tab, api, "/topics/many/scheduled")
    expect(page.get_by_text(f"{PAGE_SIZE} records on this page, and more may follow")).to_be_visible()
    page.get_by_role("link", name="Next page").click()
    expect(page.get_by_text("2 records on this last page")).to_be_visible()
    for key, count in (("7", 1), ("absent", 0)):
        page.get_by_label("Key (exact)").fill(key)
        click(page, "Filter")
        expect(page.get_by_role("heading", name=f"With the key {key}")).to_be_visible()
        expect(rows(page, TABLE)).to_have_count(count)
    expect(page.get_by_text("No record with this key waits.")).to_be_visible()
    expect(open_dialog(page, "Cancel all")).to_contain_text(f"{PAGE_SIZE + 2} scheduled records, whatever their key")
    assert api.call("GET", "/topics/many/messages/scheduled?page=x").status == 400
    assert api.call("DELETE", "/topics/many/scheduled").status == 400


def test_a_cancellation_shows_its_exact_answer(api, admin, tab):
    schedule(admin, "timers", "cancelled", "replaced", "kept")
    page = visit(tab, api, "/topics/timers/scheduled")
    answer = page.locator("main .notice")
    cancel_first(page)
    expect(answer).to_have_text("Cancelled 1 record, which never appears.")
    expect(rows(page, TABLE)).to_contain_text(["replaced", "kept"])
    expect(rows(page, TABLE)).to_have_count(2)

    admin.schedule("timers", "replaced", b"successor", delay=2 * HOUR_S)
    cancel_first(page)
    expect(answer).to_contain_text("Nothing waits")
    expect(rows(page, TABLE)).to_contain_text(["kept", "successor"])

    # A real record is on its way for only a few milliseconds.
    page.route(
        "**/api/v1/topics/timers/scheduled", lambda it: it.fulfill(json={"cancelled": 0, "too_late": 1}), times=1
    )
    cancel_first(page)
    expect(answer).to_have_text("It is too late for 1 record, which still appears.")

    admin.schedule("timers", "newer", b"", delay=HOUR_S)
    dialog = open_dialog(page, "Cancel all")
    expect(dialog).to_contain_text("removes 3 scheduled records")
    dialog.get_by_label("to confirm").fill("timers")
    submit(dialog, "Cancel the records")
    expect(answer).to_have_text("Cancelled 3 records, which never appear.")
    expect(page.get_by_text("No record waits.")).to_be_visible()
    assert admin.count_scheduled(["timers"]) == []


@pytest.mark.parametrize(("right", "buttons"), [("read", []), ("write", ["Cancel"]), ("delete", ["Cancel all"])])
def test_the_buttons_follow_the_rights(api, admin, tab, right, buttons):
    schedule(admin, right, "timer")
    user = add_user(api, right, allowing_acls(f"User:{right}", {"read", right}, TOPIC, right))
    with tab.page.expect_response(re.compile(r"/rights\?")):
        page = visit(tab, user, f"/topics/{right}/scheduled")
    expect(rows(page, TABLE)).to_have_count(1)
    page.evaluate(NEXT_FRAME)
    expect(page.get_by_role("button", name="Cancel")).to_have_text(buttons)
    (record,) = admin.list_scheduled(right).records
    for button, body in (("Cancel", {"id": record.id}), ("Cancel all", {"everything": True})):
        assert user.call("DELETE", f"/topics/{right}/scheduled", **body).status == (200 if button in buttons else 403)


def test_dialogs_count_the_scheduled_records_or_call_them_unknown(api, admin, tab):
    schedule(admin, "counted", "a", "b")
    with Producer(api.cluster.admin_access()) as producer:
        producer.send("counted", b"now")
    for words in ("2 scheduled records", "an unknown number of scheduled records"):
        expect(open_dialog(visit(tab, api, "/topics/counted"), "Delete")).to_contain_text(f" and {words}.")
        expect(open_dialog(visit(tab, api, "/topics/counted/messages"), "Download")).to_contain_text(f"yet: {words}.")
        tab.expects_failed_requests = True
        tab.page.route("**/scheduled-count", lambda it: it.fulfill(status=503, json={"error": "no coordinator"}))
    page = visit(tab, api, "/topics/counted/scheduled")
    expect(page.get_by_text("unknown at the moment")).to_be_visible()
    expect(page.locator(".stat-value")).to_have_text(["–", "–"])
    expect(open_dialog(page, "Cancel all")).to_contain_text("removes an unknown number of scheduled records")


def test_a_read_only_console_lists_but_does_not_cancel(read_only, tab):
    with Admin(read_only.cluster.admin_access()) as admin:
        schedule(admin, "kept", "timer")
    with tab.page.expect_response(re.compile(r"/rights\?")):
        page = visit(tab, read_only, "/topics/kept/scheduled")
    expect(rows(page, TABLE)).to_have_count(1)
    page.evaluate(NEXT_FRAME)
    expect(page.get_by_role("button", name="Cancel")).to_have_count(0)
    assert "ListScheduled" in read_only.do("GET", "/rights?topic=kept")["allowed"]
    assert read_only.call("DELETE", "/topics/kept/scheduled", everything=True).status == 403
