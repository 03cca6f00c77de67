"""An action does what its dialog has said, and its button is there exactly if its call is allowed."""

import re
from base64 import b64decode
from itertools import cycle

import pytest
from confluent_kafka.admin import AdminClient
from playwright.sync_api import expect

from ottla.client.security.acl_roles import allowing_acls, handler_acls
from ottla.sync import Admin, Consumer, Producer
from ottla.v1 import admin_pb2
from tests.integration.console.failing_app import running_app
from tests.integration.console.operations_client import OperationsClient, running_secure_node
from tests.integration.console.tab import NEXT_FRAME
from tests.integration.console.test_topic_and_group_pages import click, open_dialog, rows, submit

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

TOPIC, GROUP, CLUSTER = (getattr(admin_pb2, f"ACL_RESOURCE_TYPE_{kind}") for kind in ("TOPIC", "GROUP", "CLUSTER"))


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    settings = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0", "lab.enable": "true"}
    for client in running_secure_node(tmp_path_factory.mktemp("actions"), settings):
        client.get_when("/dead-letters", bool)
        yield client


def visit(tab, api, path):
    tab.context.set_extra_http_headers({"Authorization": api.login})
    tab.visit(api.cluster.nodes[0].http, path, "https")
    return tab.page


def fail(api, topic, how, keys):
    api.send_orders(topic, [(key, {"id": key, "fail": how, "card": "UnicodeError"}) for key in keys])


def add_user(api, user, acls):
    with Admin(api.cluster.admin_access()) as admin:
        admin.set_password(user, "a long password")
        admin.create_acls(acls)
    client = OperationsClient(api.cluster, user, "a long password")
    client.get_when("/rights", bool)
    return client


@pytest.mark.parametrize(
    ("path", "how", "verb"), [("dead-letters", "invalid", "Redrive"), ("retries", "later", "Give up")]
)
def test_a_bulk_action_leaves_out_what_fails_while_it_asks(api, tab, tmp_path, path, how, verb):
    api.do("POST", "/topics", topic=how, partitions=1)
    fail(api, how, how, "a")
    with running_app(tmp_path, api.cluster, how, how) as app:
        dialog = open_dialog(visit(tab, api, f"/{path}?group={how}&exception=error"), f"{verb} 1 matching")
        fail(api, how, how, "bcd")
        expect(rows(tab.page, path.replace("-", " ").capitalize())).to_have_count(4)
        app.repair()
        submit(dialog, verb)
        expect(tab.page.get_by_text(re.compile("^1 dead letter redriven|will move 1 record "))).to_be_visible()
        left = api.get_when(f"/groups/{how}/{path}", lambda found: found["matching"] == 3)
        assert sorted(row["key"]["text"] for row in left["rows"]) == ["b", "c", "d"]


@pytest.fixture(scope="module")
def shop(api, tmp_path_factory):
    """A stopped group with a retry, and with two pages of dead letters whose messages name the last one's exception."""
    api.do("POST", "/topics", topic="orders", partitions=1)
    fail(api, "orders", "invalid", map(str, range(201)))
    fail(api, "orders", "garbled", ["last"])
    fail(api, "orders", "later", ["waiting"])
    with running_app(tmp_path_factory.mktemp("shop"), api.cluster, "shop", "orders"):
        api.get_when("/groups/shop/retries", lambda found: [row["state"] for row in found["rows"]] == ["waiting"])
        api.get_when("/groups/shop/dead-letters", lambda found: found["matching"] == 202)
        api.get_when("/groups/shop", lambda found: found["positions"][0]["committed_offset"])


def test_a_chip_selects_what_it_counts_and_a_filter_begins_at_the_first_page(api, shop, tab):
    page = visit(tab, api, "/dead-letters?group=shop")
    page.get_by_role("link", name="Next page").click()
    expect(rows(page, "Dead letters")).to_have_count(2)
    page.get_by_label("Key (exact)").fill("7")
    expect(rows(page, "Dead letters")).to_have_text([re.compile("ValueError")])
    page.get_by_label("Key (exact)").fill("")
    page.get_by_role("link", name="UnicodeError 1").click()
    expect(rows(page, "Dead letters")).to_have_text([re.compile("last")])
    expect(page.get_by_role("button", name="Redrive 1 matching")).to_be_visible()


BUTTONS = {
    "/topics": ["Create topic"],
    "/topics/orders": ["Truncate", "Delete", "Reassign", "Add partitions", "Move"],
    "/topics/__consumer_offsets": ["Truncate", "Delete", "Reassign", "Add partitions", "Move"],
    "/topics/orders/settings": ["Change"],
    "/topics/orders/messages?partition=0&offset=0": ["Produce", "Resend", "Edit a copy"],
    "/groups/shop": ["Reset offsets", "Delete offsets", "Delete"],
    "/retries?group=shop": ["Give up all 1", "Retry all 1 now", "Retry now", "Give up"],
    "/dead-letters?group=shop&number=0": ["Discard all 202", "Redrive all 202", "Redrive", "Edit", "Discard"],
}
TOPIC_PAGE, INTERNAL_PAGE, SETTINGS, MESSAGES, GROUP_PAGE, RETRIES, DEAD_LETTERS = list(BUTTONS)[1:]
ROLES = {
    "handler": (
        lambda user: handler_acls(user, "shop", ["orders"]),
        {
            "/topics": ["Create topic"],
            GROUP_PAGE: ["Reset offsets"],
            RETRIES: BUTTONS[RETRIES],
            DEAD_LETTERS: BUTTONS[DEAD_LETTERS],
        },
    ),
    "writer": (
        lambda user: [
            acl for name in ("orders", "shop.dead-letters") for acl in allowing_acls(user, ["write"], TOPIC, name)
        ],
        {MESSAGES: BUTTONS[MESSAGES], DEAD_LETTERS: ["Edit"]},
    ),
    "owner": (
        lambda user: [
            *allowing_acls(user, ["delete", "alter", "alter-configs"], TOPIC, "*"),
            *allowing_acls(user, ["delete"], GROUP, "shop"),
        ],
        {
            TOPIC_PAGE: ["Truncate", "Delete", "Add partitions"],
            INTERNAL_PAGE: ["Truncate"],
            SETTINGS: ["Change"],
            GROUP_PAGE: ["Delete offsets", "Delete"],
        },
    ),
    "operator": (
        lambda user: allowing_acls(user, ["alter"], CLUSTER, "kafka-cluster"),
        dict.fromkeys((TOPIC_PAGE, INTERNAL_PAGE), ("Reassign", "Move")),
    ),
}
"""The rights of a user beside reading, and the buttons that they bring."""


@pytest.mark.parametrize("role", ROLES)
def test_the_buttons_of_each_page_follow_the_rights(api, shop, tab, role):
    rights_of, allowed = ROLES[role]
    reads = allowing_acls(f"User:{role}", ["read", "describe-configs"], TOPIC, "*")
    user = add_user(
        api, role, [*reads, *allowing_acls(f"User:{role}", ["describe"], GROUP, "*"), *rights_of(f"User:{role}")]
    )
    for path, buttons in BUTTONS.items():
        with tab.page.expect_response(re.compile("/rights" if path == "/topics" else r"/rights\?")):
            page = visit(tab, user, path)
        expect(page.locator("tbody tr").first).to_be_visible()
        for name in sorted(buttons, key=lambda name: name not in allowed.get(path, ())):
            page.evaluate(NEXT_FRAME)
            found = page.locator("button", has_text=re.compile(f"^{name}$"))
            expect(found.first, f"{name} on {path}").to_have_count(int(name in allowed.get(path, ())))
    if role == "handler":
        assert user.do("POST", "/groups/shop/retries/retry-now") == {"changed": 1, "refused": []}
    if role == "writer":
        assert user.do("POST", "/groups/shop/dead-letters/discard", numbers=[0])[-1] == {"done": 0, "total": 1}


def test_dead_letters_that_a_user_may_not_read_are_not_called_none(api, shop, tab):
    user = add_user(api, "outsider", allowing_acls("User:outsider", ["describe"], GROUP, "*"))
    for path, needed in {
        "/dead-letters": "GROUP.dead-letters",
        "/dead-letters?group=shop": "the topic shop.dead-letters",
        "/retries?group=shop": "retry logs",
    }.items():
        expect(visit(tab, user, path).locator(".empty")).to_contain_text(re.compile(f"needs READ on .*{needed}"))


def test_a_truncation_counts_its_records(api, tab):
    api.do("POST", "/topics", topic="events", partitions=1)
    fail(api, "events", "", "abcde")
    page = visit(tab, api, "/topics/events")
    for offset, outcome in (("3", "Deleted 3 records in 1 partition."), ("2", "Nothing was deleted.")):
        dialog = open_dialog(page, "Truncate")
        dialog.get_by_label("Records").select_option("offset")
        dialog.get_by_label("Partition").fill("0")
        dialog.get_by_label("First offset to keep").fill(offset)
        dialog.get_by_label("to confirm").fill("events")
        submit(dialog, "Delete the records")
        expect(page.get_by_text(outcome)).to_be_visible()
    assert api.do("POST", "/topics/events/truncate", before_ms=1)["deleted_records"] == 0


def test_the_reset_of_a_queue_says_what_it_does_to_the_jobs(api, tab, tmp_path):
    api.do("POST", "/topics", topic="jobs", partitions=1)
    fail(api, "jobs", "later", "a")
    fail(api, "jobs", "", "bc")
    with running_app(tmp_path, api.cluster, "jobs", "jobs"):
        api.get_when("/groups/jobs", lambda found: [at["committed_offset"] for at in found["positions"]] == [3])
    fail(api, "jobs", "", "d")
    api.get_when("/groups/jobs", lambda found: not found["members"])
    dialog = open_dialog(visit(tab, api, "/groups/jobs"), "Reset offsets")
    for goal, effect in (
        ("earliest", "skips 0 unfinished jobs, repeats 2 finished jobs; 0 retries remain"),
        ("latest", "skips 1 unfinished job, repeats 0 finished jobs; 1 retry remains"),
    ):
        dialog.get_by_label("Continue at").select_option(goal)
        click(dialog, "Dry run")
        expect(rows(dialog, "Plan")).to_contain_text(effect)
    submit(dialog, "Reset the offsets")
    assert [position["committed_offset"] for position in api.do("GET", "/groups/jobs")["positions"]] == [4]
    expect(tab.page.locator(".stats")).to_contain_text(re.compile(r"Ready.*In progress.*Retries", re.DOTALL))


def test_a_group_without_a_commit_shows_its_first_record_and_is_reset(api, tab):
    api.do("POST", "/topics", topic="poison", partitions=1)
    fail(api, "poison", "", "ab")
    with Consumer(api.cluster.admin_access(), group_id="new", enable_auto_commit=False) as consumer:
        consumer.subscribe(["poison"])
        next(iter(consumer))
        page = visit(tab, api, "/groups/new")
        expect(page.get_by_role("link", name="First record")).to_have_attribute("href", re.compile("offset=0"))
        expect(page.get_by_role("button", name="Reset offsets")).to_be_visible()
    expect(page.get_by_text("The group has no members.").last).to_be_visible()
    dialog = open_dialog(page, "Reset offsets")
    dialog.get_by_label("Topic", exact=True).select_option("poison")
    dialog.get_by_label("Continue at").select_option("offset")
    dialog.get_by_label("Offset", exact=True).fill("1")
    click(dialog, "Dry run")
    submit(dialog, "Reset the offsets")
    assert [position["committed_offset"] for position in api.do("GET", "/groups/new")["positions"]] == [1]


def call(api, method, **body):
    answer = api.ask_listener("POST", f"/ottla.v1.MessagingService/{method}", body)
    assert answer.status == 200, answer.body
    return answer.body


def pull(api, name, count):
    """Pull jobs of the topic for the group of the same name."""
    jobs = []
    while len(jobs) < count:
        found = call(api, "Pull", group=name, topics=[name], maxWaitMs=20_000, ackDeadlineMs=600_000)
        assert found.get("records"), jobs
        jobs += found["records"]
    return jobs


def nack_jobs(api, name, values, exceptions=("Failure",), **how):
    """Create a topic with these jobs, and let a new group of the same name fail on them."""
    api.do("POST", "/topics", topic=name, partitions=1)
    with Producer(api.cluster.admin_access()) as producer:
        for value in values:
            producer.send(name, value)
    nacks = [
        {"ackId": job["ackId"], "reason": {"name": exception, "message": "too slow"}, **how}
        for job, exception in zip(pull(api, name, len(values)), cycle(exceptions))
    ]
    call(api, "Acknowledge", group=name, nack=nacks)


def test_retries_need_neither_dead_letters_nor_other_rights_and_keep_their_reasons(api, tab):
    nack_jobs(api, "pulled", [b"1", b"2"], ["bank.Timeout", "db.Timeout"], delayMs=3_600_000)
    user = add_user(api, "retrier", allowing_acls("User:retrier", ["read", "write"], TOPIC, "pulled.pulled.retry-log"))
    reader = add_user(api, "watcher", allowing_acls("User:watcher", ["read"], TOPIC, "pulled.pulled.retry-log"))
    for client in (api, reader, user):
        page = visit(tab, client, "/retries")
        expect(rows(page, "Groups with retries").filter(has_text="pulled")).to_contain_text("bank.Timeout (1)")
    page.get_by_role("link", name="pulled").click()
    expect(page.get_by_role("link", name="db.Timeout 1")).to_be_visible()
    page.get_by_role("link", name="bank.Timeout 1").click()
    submit(open_dialog(page, "Give up 1 matching"), "Give up")
    call(api, "Pull", group="pulled", topics=["pulled"], maxWaitMs=1)
    expect(page.locator(".empty")).to_contain_text("is waiting for a retry.This covers only the 1 log that")
    page = visit(tab, api, "/dead-letters?group=pulled")
    expect(rows(page, "Dead letters")).to_contain_text(["bank.Timeout too slow (given up by a user)"])


@pytest.mark.parametrize(("name", "value"), [("crlf", b"one\r\ntwo\r\n"), ("mixed", b"one\r\ntwo\nthree\rfour")])
def test_an_edit_changes_only_what_was_typed(api, tab, name, value):
    nack_jobs(api, name, [value], reject=True)
    api.get_when(f"/groups/{name}/dead-letters", lambda found: found["matching"])
    page = visit(tab, api, f"/dead-letters?group={name}&number=0")
    field = open_dialog(page, "Edit").get_by_label("Value")
    field.fill(field.input_value().replace("two", "2").replace("one", "1\nnew"))
    click(page, "Save")
    click(page, "Redrive")
    (job,) = pull(api, name, 1)
    assert b64decode(job["record"]["value"]) == value.replace(b"two", b"2").replace(b"one", b"1\r\nnew")


def test_dead_letters_of_a_deleted_topic_are_not_redriven(api, tab):
    nack_jobs(api, "gone", [b"job"] * 7, reject=True)
    api.get_when("/groups/gone/dead-letters", lambda found: found["matching"] == 7)
    api.do("DELETE", "/topics/gone")
    page = visit(tab, api, "/dead-letters?group=gone")
    dialog = open_dialog(page, "Redrive all 7")
    click(dialog, "Redrive")
    expect(dialog.get_by_role("alert")).to_contain_text("7 dead letters of gone-0 (the topic was deleted)")
    assert api.do("GET", "/groups/gone/dead-letters")["matching"] == 7


def test_a_redrive_needs_the_right_to_see_that_the_topic_exists(api, tab):
    nack_jobs(api, "hidden", [b"job"], reject=True)
    api.do("DELETE", "/topics/hidden")
    user = add_user(api, "mender", allowing_acls("User:mender", ["read", "write"], TOPIC, "hidden.", prefixed=True))
    user.get_when("/groups/hidden/dead-letters", lambda found: found["matching"])
    assert user.do("POST", "/groups/hidden/dead-letters/redrive")[-1] == {"done": 0, "total": 1}
    page = visit(tab, user, "/dead-letters?group=hidden&number=0")
    expect(page.locator("button", has_text=re.compile("^Discard( all 1)?$"))).to_have_count(2)
    redrive = page.locator("button", has_text=re.compile("^Redrive( all 1)?$"))
    expect(redrive).to_have_count(0)
    with Admin(api.cluster.admin_access()) as admin:
        admin.create_acls(allowing_acls("User:mender", ["describe"], TOPIC, "hidden"))
    expect(redrive).to_have_count(2)
    click(page.get_by_role("dialog"), "Redrive")
    expect(page.locator(".toast")).to_contain_text("1 dead letter of hidden-0 (the topic was deleted)")


def test_the_dialog_and_the_page_say_how_long_records_are_kept(api, tab):
    page = visit(tab, api, "/topics")
    dialog = open_dialog(page, "Create topic")
    said = page.locator(".retention")
    expect(said).to_have_text("Records are kept for ever.")
    dialog.get_by_label("Name").fill("table")
    dialog.get_by_label("Old records").select_option("delete")
    expect(dialog.locator("input:invalid")).to_have_accessible_name("Retention in hours")
    dialog.get_by_label("Retention in hours").fill("48")
    expect(said).to_have_text("Records are deleted after 2 d.")
    dialog.get_by_label("Old records").select_option("compact")
    submit(dialog, "Create")
    expect(said).to_have_text("Records are deleted only when their key has a newer one.")
    api.do("POST", "/topics/table/settings", set={"retention.ms": "3600000"})
    page = visit(tab, api, "/topics/table/settings?own=1")
    expect(rows(page, "Settings").filter(has_text="3600000")).to_contain_text("does not apply")
    api.do("POST", "/topics/table/settings", set={"cleanup.policy": "compact,delete"})
    visit(tab, api, "/topics/table")
    expect(said).to_have_text("Records are deleted after 1 h, or when their key has a newer one.")


def test_an_error_of_a_dialog_names_no_flag(api):
    api.do("POST", "/topics", topic="filled", partitions=1)
    fail(api, "filled", "", "a")
    for method, path in (
        ("POST", "/topics/filled/partitions"),
        ("GET", "/groups/none/reset-plan?topic=filled&to=shift&value=1"),
    ):
        status, body = api.call(method, path, total=2)
        assert (status, "filled" in body["error"], "--" in body["error"]) == (400, True, False), body


def test_failed_logins_are_counted_for_their_clients(api, tab):
    add_user(api, "forgetful", allowing_acls("User:forgetful", ["describe"], GROUP, "*"))
    assert OperationsClient(api.cluster, "forgetful", "wrong").ask_listener("GET", "/metrics").status == 401
    kafka = AdminClient(
        {
            "bootstrap.servers": api.cluster.nodes[0].kafka,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(api.cluster.security.ca),
            "sasl.mechanism": "PLAIN",
            "sasl.username": "forgetful",
            "sasl.password": "wrong",
        }
    )
    with kafka:
        page = visit(tab, api, "/clients?q=forgetful&period=total")
        for listener in ("HTTP", "KAFKA"):
            row = rows(page, "Traffic").filter(has_text=listener)
            expect(row.filter(has_text="SASL_AUTHENTICATION_FAILED")).to_have_count(1)
    expect(rows(page, "Errors").filter(has_text="SASL_AUTHENTICATION_FAILED")).to_contain_text("A login has failed")


def test_the_load_is_offered_only_with_the_rights_on_its_topic(api, tab):
    user = add_user(api, "breaker", allowing_acls("User:breaker", ["alter"], CLUSTER, "kafka-cluster"))
    page = visit(tab, user, "/lab")
    expect(page.get_by_role("button", name="Kill the leader")).to_be_visible()
    expect(page.get_by_text("The load needs ALTER on the cluster, WRITE on ottla-lab")).to_be_visible()
    expect(page.get_by_role("button", name="Start the load")).to_have_count(0)
    for kind in ("topic", "group"):
        expect(visit(tab, user, f"/{kind}s").locator(".empty")).to_contain_text(f"no {kind} that you may describe")
    with Admin(api.cluster.admin_access()) as admin:
        admin.create_acls(allowing_acls("User:breaker", ["write", "create"], TOPIC, "ottla-lab"))
    click(visit(tab, user, "/lab"), "Start the load")
    expect(page.locator(".lab-load")).to_contain_text("0 failed")
    expect(visit(tab, user, "/topics/ottla-lab").locator(".readers")).to_contain_text("No group that you may describe")


def test_an_empty_list_of_topics_claims_only_what_is_known(api, tab):
    user = add_user(api, "retry-reader", allowing_acls("User:retry-reader", ["read"], TOPIC, "watched.jobs.retry-log"))
    tab.expects_failed_requests = True
    tab.page.route("**/rights*", lambda route: route.abort())
    empty = visit(tab, user, "/topics").locator(".empty")
    expect(empty).to_have_text("There is no topic that you may describe.")
    with Admin(api.cluster.admin_access()) as admin:
        admin.create_topic("watched.jobs.retry-log")
    expect(empty).to_contain_text("The list has only internal topics.")
