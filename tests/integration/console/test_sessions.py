"""Logins, sessions and rights on a secure cluster: through the API, and in a browser whose node fails."""

import re
import time
from base64 import b64encode
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from docgen.openapi import NODE, WORKER, routes_in
from ottla.test_cluster.waiting import ConditionWait
from ottla.v1 import admin_pb2 as pb
from tests.integration.console.route_samples import sample_request
from tests.integration.console.secure_console import PASSWORD, READ_ONLY_NODE, SecureConsole, running_secure_console
from tests.integration.console.tab import ConsoleTab
from tests.integration.console.threads import run_in_thread
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

SESSION = "/api/v1/session"
NODES = (1, 2, 3)
TOPIC = "payroll"


@pytest.fixture(scope="module")
def console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureConsole]:
    """The user `anna` may read the topic; the user `nobody` has no rights."""
    for made in running_secure_console(tmp_path_factory.mktemp("secure") / "cluster"):
        reading = pb.Acl(
            resource_type=pb.ACL_RESOURCE_TYPE_TOPIC,
            resource_name=TOPIC,
            pattern_type=pb.ACL_PATTERN_TYPE_LITERAL,
            principal="User:anna",
            host="*",
            operation=pb.ACL_OPERATION_READ,
            permission=pb.ACL_PERMISSION_ALLOW,
        )
        with made.admin() as admin:
            admin.create_topic(TOPIC, partitions=1)
            admin.create_acls([reading])
        made.add_user("anna")
        made.add_user("nobody")
        yield made


def admin_password(console: SecureConsole) -> str:
    return console.cluster.security.password_file.read_text()


def test_the_api_needs_a_login_and_pages_do_not(console: SecureConsole) -> None:
    refused = console.call(1, "GET", SESSION, {})
    assert (refused.status, "WWW-Authenticate" in refused.headers) == (401, False)
    assert console.call(1, "POST", SESSION, {}, {"user": "anna", "password": "wrong"}).status == 401
    basic = {"Authorization": f"Basic {b64encode(f'anna:{PASSWORD}'.encode()).decode()}"}
    session = console.call(1, "GET", SESSION, basic).body
    assert (session["principal"], session["can_log_out"], session["handover"]) == ("User:anna", False, "")
    policy = console.call(1, "GET", "/topics", {}).headers["Content-Security-Policy"]
    assert policy.endswith(f"connect-src 'self' {' '.join(f'https://{console.address(each)}' for each in NODES)}")
    assert "unsafe" not in policy
    file = console.cluster.folder / "node1" / "audit" / "audit.log"
    wait = ConditionWait("the audit log, which is written in the background, has the logins", LIMIT_S)
    while '"mechanism":"console"' not in (audit := file.read_text()):
        wait.record_obstacle(audit[-500:] or "an empty file")
        time.sleep(wait.pause_s)
    assert PASSWORD not in audit


def test_a_cookie_is_valid_on_all_nodes_but_only_for_the_console(console: SecureConsole) -> None:
    login = console.call(1, "POST", SESSION, {}, {"user": "admin", "password": admin_password(console)})
    value, *attributes = login.headers["Set-Cookie"].split("; ")
    assert {"HttpOnly", "SameSite=Strict", "Secure"} <= set(attributes)
    assert login.body["cluster_id"] in value.partition("=")[0]
    cookie = {"Cookie": f"other=1; {value}"}
    assert [console.call(each, "GET", SESSION, cookie).body["principal"] for each in NODES] == ["User:admin"] * 3
    assert console.call(1, "GET", SESSION, {"Cookie": value[:-1] + "x"}).status == 401
    assert console.call(1, "GET", "/metrics", cookie).status == 401
    assert console.call(1, "POST", "/ottla.v1.MessagingService/Publish", cookie, {"topic": TOPIC}).status == 401


@pytest.mark.parametrize("ending", ["logout", "password", "deletion"])
def test_a_session_and_its_streams_end_on_all_nodes(console: SecureConsole, ending: str) -> None:
    console.add_user(ending)
    cookie = console.log_in(ending)
    with console.opened(2, "GET", "/api/v1/live", cookie) as stream, console.admin() as admin:
        assert stream.readline() == b"event: tick\n"
        if ending == "logout":
            assert console.call(READ_ONLY_NODE, "DELETE", SESSION, cookie).status == 200
        elif ending == "password":
            admin.set_password(ending, "another password")
        else:
            admin.delete_user(ending)
        for each in NODES:
            console.until_status(401, each, "GET", SESSION, cookie)
        assert stream.read().endswith(b'"status":401}\n\n')


def test_a_handover_works_once_and_only_for_a_browser_that_comes_from_the_console(console: SecureConsole) -> None:
    handover = console.call(1, "GET", SESSION, console.log_in("anna")).body["handover"]
    moved = {"handover": handover, "referrer": f"https://{console.address(1)}/"}
    for referrer in ("", "https://evil.example/", "https://["):
        assert console.call(2, "POST", SESSION, {}, moved | {"referrer": referrer}).status == 401
    assert console.call(2, "POST", SESSION, console.log_in("nobody"), moved).body["principal"] == "User:nobody"
    assert console.call(2, "POST", SESSION, {}, moved).body["principal"] == "User:anna"
    assert console.call(2, "POST", SESSION, {}, moved).status == 401


def test_rights_follow_the_acls_and_the_read_only_mode(console: SecureConsole) -> None:
    def allowed(node_id: int, cookie: dict[str, str], query: str) -> set[str]:
        names = console.call(node_id, "GET", f"/api/v1/rights?{query}", cookie).body["allowed"]
        return set(names) & {"Fetch", "Produce", "CreateTopics", "DeleteTopics", "OffsetCommit", "DescribeQuorum"}

    anna, admin = console.log_in("anna"), console.log_in("admin", password=admin_password(console))
    assert allowed(1, anna, f"topic={TOPIC}&group=g") == {"Fetch"}
    assert allowed(1, anna, "topic=other") == set()
    assert len(allowed(1, admin, "")) == 6
    assert allowed(READ_ONLY_NODE, admin, "") == {"Fetch", "DescribeQuorum"}


def test_a_read_only_node_refuses_every_change(console: SecureConsole) -> None:
    cookie = console.log_in("admin", READ_ONLY_NODE, admin_password(console))
    routes = [it for it in (*routes_in(NODE), *routes_in(WORKER)) if it.method != "GET" and it.pattern != "/session"]
    assert routes
    for each in routes:
        path, fields = sample_request(each, {"topic": TOPIC})
        status, body, _ = console.call(READ_ONLY_NODE, each.method, path, cookie, fields)
        assert (status, "console.read.only" in body["error"]) == (403, True), each.pattern


def fill_login_form(tab: ConsoleTab, user: str, password: str) -> None:
    tab.page.get_by_label("User", exact=True).fill(user)
    tab.page.get_by_label("Password").fill(password)
    tab.page.get_by_role("button", name="Log in").click()


@pytest.mark.needs("chromium")
def test_a_user_logs_in_sees_only_allowed_actions_and_logs_out(console: SecureConsole, tab: ConsoleTab) -> None:
    tab.expects_failed_requests = True
    tab.visit(console.address(1), "/topics", "https")
    fill_login_form(tab, "anna", "wrong")
    expect(tab.page.get_by_text("Invalid username or password")).to_be_visible()
    tab.check_page()
    create = tab.page.get_by_role("button", name="Create topic")
    for user, password, actions in (("anna", PASSWORD, 0), ("admin", admin_password(console), 1)):
        with tab.page.expect_response(re.compile("/api/v1/rights")) as rights:
            fill_login_form(tab, user, password)
        rights.value.finished()
        expect(tab.page.get_by_role("link", name=TOPIC, exact=True)).to_be_visible()
        expect(create).to_have_count(actions)
        tab.page.get_by_role("button", name="Log out").click()
        expect(tab.page.get_by_role("heading", name="Log in to Ottla")).to_be_visible()


@pytest.mark.parametrize("fault", ["pause", "kill"])
@pytest.mark.needs("chromium")
def test_the_page_continues_on_another_host_when_its_node_fails(
    console: SecureConsole, tab: ConsoleTab, fault: str
) -> None:
    tab.expects_failed_requests = True
    tab.visit(console.address(1), "/topics?q=pay", "https")
    fill_login_form(tab, "anna", PASSWORD)
    expect(tab.page.get_by_role("link", name=TOPIC, exact=True)).to_be_visible()
    getattr(console.cluster, fault)(1)
    try:
        expect(tab.page).to_have_url(re.compile(r"^https://localhost:\d+/topics\?q=pay$"))
        expect(tab.page.get_by_role("link", name=TOPIC, exact=True)).to_be_visible()
        cookie = next(f"{each['name']}={each['value']}" for each in tab.context.cookies())
    finally:
        console.cluster.resume(1) if fault == "pause" else console.cluster.start(1)
        run_in_thread(console.cluster.wait_serving(NODES))
    # A node that has restarted learns the session from the others.
    console.until_status(200, 1, "GET", SESSION, {"Cookie": cookie})
