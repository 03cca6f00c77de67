"""The worker's operations for topics, groups, retries and dead letters, through the HTTP API of a secure node."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import expect

from ottla.client.security.acl_roles import allowing_acls
from ottla.sync import Admin
from ottla.v1 import admin_pb2
from tests.integration.console.failing_app import running_app
from tests.integration.console.operations_client import OperationsClient, running_secure_node
from tests.integration.console.tab import NEXT_FRAME, ConsoleTab

pytestmark = pytest.mark.level("nightly")

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "console.masking.rules": '[{"topics": "cards", "fields": ["card"]}]',
}
CARD = "4111222233334444"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OperationsClient]:
    for client in running_secure_node(tmp_path_factory.mktemp("api"), SETTINGS):
        client.get_when("/dead-letters", lambda found: found["groups"] == [])
        yield client


def test_invalid_requests_change_nothing(api: OperationsClient) -> None:
    api.do("POST", "/topics", topic="kept", partitions=1)
    api.send_orders("kept", [("a", {})])
    cases: list[tuple[int, str, str, dict[str, Any]]] = [
        (409, "POST", "/topics", {"topic": "kept"}),
        (400, "POST", "/topics", {"topic": "a/b"}),
        (400, "POST", "/topics", {"topic": "huge", "partitions": 2**40}),
        (400, "POST", "/topics/kept/truncate", {}),
        (400, "POST", "/topics/kept/truncate", {"everything": True, "partiton": 1}),
        (400, "POST", "/topics/kept/truncate", {"before_offset": -1}),
        (400, "POST", "/topics/kept/partitions", {"total": 1}),
        (400, "POST", "/topics/kept/settings", {"set": {"retention.ms": "soon"}}),
        (400, "GET", "/topics/kept/reassignment-plan?replication_factor=2", {}),
        (404, "GET", "/topics/kept/reassignment-plan?move_off=9", {}),
        (404, "DELETE", "/topics/missing", {}),
        (404, "GET", "/groups/missing", {}),
        (400, "GET", "/groups/missing/reset-plan?to=offset", {}),
        (400, "GET", "/groups/missing/reset-plan?to=shift&value=1&topic=kept", {}),
        (400, "POST", "/groups/missing/dead-letters/discard", {"keys": "a"}),
        (404, "GET", "/groups/missing/dead-letters/0", {}),
    ]
    for status, method, path, body in cases:
        answer = api.call(method, path, **body)
        assert answer.status == status, (path, body, answer.body)
    assert api.do("GET", "/groups/missing/reset-plan?to=earliest&topic=kept")["offsets"][0]["offset"] == 0
    refusal = api.do("POST", "/topics/kept/reassignments", moves=[{"partition": 0, "replicas": [9]}])
    assert (refusal["changed"], len(refusal["refused"])) == (0, 1)


@pytest.mark.parametrize(("group", "segment"), [("..", "~.."), ("~.", "~~."), ("a/../<b>", "a%2F..%2F%3Cb%3E")])
def test_offsets_are_planned_reset_and_deleted(api: OperationsClient, group: str, segment: str) -> None:
    topic, base = f"reset-{len(segment)}-{ord(group[0])}", f"/groups/{segment}"
    api.do("POST", "/topics", topic=topic, partitions=1)
    api.send_orders(topic, [("a", {})] * 5)
    with Admin(api.cluster.admin_access()) as admin:
        admin.alter_group_offsets(group, {(topic, 0): 4})

        def committed() -> list[int]:
            return [each.offset for each in admin.group_offsets(group).values() if each]

        (planned,) = api.do("GET", f"{base}/reset-plan?to=shift&value=-3")["offsets"]
        assert (planned["before"], planned["offset"], committed()) == (4, 1, [4])
        api.do("POST", f"{base}/offsets", offsets=[planned])
        assert committed() == [1]
        assert "its lag is 4 records" in api.do("GET", base)["reasons"][0]
        assert api.do("DELETE", f"{base}/offsets/{topic}")["changed"] == 1
        assert committed() == []


def test_dead_letters_are_paged_and_redriven_in_order(api: OperationsClient, tmp_path: Path) -> None:
    base = "/groups/billing/dead-letters"
    api.do("POST", "/topics", topic="orders", partitions=2)
    api.send_orders("orders", [("ab"[each % 2], {"id": each, "fail": "invalid"}) for each in range(230)])
    with running_app(tmp_path, api.cluster, "billing", "orders") as app:
        first = api.get_when(base, lambda found: found["matching"] == 230)
        second = api.do("GET", f"{base}?start={first['next_start']}")
        assert [each["number"] for each in first["rows"] + second["rows"]] == list(range(230))
        assert (len(first["rows"]), second["next_start"]) == (200, None)
        assert api.call("POST", "/groups/billing/offsets", offsets=[]).status == 400, "the group has a member"
        app.repair()
        assert api.do("POST", f"{base}/redrive", key="a")[-1] == {"done": 115, "total": 115}
        app.wait_until_handled(list(range(0, 230, 2)))
        assert api.do("POST", f"{base}/redrive", key="a")[-1] == {"done": 0, "total": 0}
        left = api.get_when(base, lambda found: found["matching"] == 115)["rows"]
        assert api.do("POST", f"{base}/discard", up_to=left[9]["number"])[-1]["done"] == 10
        api.get_when(base, lambda found: found["matching"] == 105)
    api.do("POST", "/topics/billing.dead-letters/truncate", everything=True)
    assert api.do("GET", base)["matching"] == 0, "deleted records leave the summary"


@pytest.fixture(scope="module")
def failed_cards(api: OperationsClient, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """Return the paths that show a dead letter and a retry of a masked topic. The admin has read them."""
    api.do("POST", "/topics", topic="cards", partitions=1)
    api.send_orders("cards", [(how, {"id": 1, "card": CARD, "fail": how}) for how in ("invalid", "later")])
    paths = ["/groups/bank/dead-letters", "/groups/bank/retries"]
    with running_app(tmp_path_factory.mktemp("bank"), api.cluster, "bank", "cards"):
        for path in paths:
            api.get_when(path, lambda found: found["matching"] == 1 and found["rows"][0]["exception"])
    return [*paths, f"{paths[0]}/0", f"{paths[1]}/cards/0/1", "/dead-letters", "/retries"]


def test_masked_values_are_not_shown_searched_or_edited(api: OperationsClient, failed_cards: list[str]) -> None:
    for path in failed_cards:
        text = json.dumps(api.do("GET", path))
        assert "Error" in text, path
        assert CARD not in text, path
    for path in failed_cards[:2]:
        assert api.do("GET", f"{path}?exception=error")["matching"] == 1
        assert api.do("GET", f"{path}?exception={CARD[:6]}")["matching"] == 0
    assert api.do("POST", "/groups/bank/dead-letters/redrive", exception=CARD[:6])[-1]["total"] == 0
    assert api.call("POST", "/groups/bank/dead-letters/0/value", value='{"card": "***"}').status == 400


@pytest.fixture(scope="module")
def watcher(api: OperationsClient, failed_cards: list[str]) -> OperationsClient:
    return add_watcher(api, "watcher")


def add_watcher(api: OperationsClient, user: str) -> OperationsClient:
    """Add a user who may describe everything."""
    with Admin(api.cluster.admin_access()) as admin:
        admin.set_password(user, "only describes")
        for kind in (admin_pb2.ACL_RESOURCE_TYPE_TOPIC, admin_pb2.ACL_RESOURCE_TYPE_GROUP):
            admin.create_acls(allowing_acls(f"User:{user}", ["describe", "describe-configs"], kind, "*"))
    client = OperationsClient(api.cluster, user, "only describes")
    client.get_when("/groups/bank", bool)
    return client


def test_a_user_gets_nothing_that_was_read_for_another(watcher: OperationsClient, failed_cards: list[str]) -> None:
    for path in failed_cards:
        text = json.dumps(watcher.call("GET", path).body)
        assert "ValueError" not in text, path
        assert "ConnectionError" not in text, path
    assert watcher.do("GET", "/dead-letters")["coverage"]["problems"]
    for method, path in [
        ("DELETE", "/topics/cards"),
        ("DELETE", "/groups/bank"),
        ("POST", "/groups/bank/dead-letters/discard"),
        ("POST", "/groups/bank/retries/give-up"),
    ]:
        assert watcher.call(method, path).status == 403, path


@pytest.mark.needs("chromium")
def test_pages_offer_no_action_without_its_right(
    api: OperationsClient, failed_cards: list[str], tab: ConsoleTab
) -> None:
    watcher = add_watcher(api, "reader")
    with Admin(api.cluster.admin_access()) as admin:
        kind = admin_pb2.ACL_RESOURCE_TYPE_TOPIC
        admin.create_acls(allowing_acls("User:reader", ["read"], kind, "bank.", prefixed=True))
    watcher.get_when("/dead-letters", lambda found: found["groups"])
    tab.context.set_extra_http_headers({"Authorization": watcher.login})
    actions = re.compile(r"^(Create|Truncate|Delete|Reassign|Add|Move|Change|Reset|Redrive|Discard|Retry|Give up)\b")
    pages = ("topics", "topics/cards", "topics/cards/settings", "groups/bank", "retries", "dead-letters")
    for page in pages:
        with tab.page.expect_response("**/rights*"):
            tab.visit(api.cluster.nodes[0].http, f"/{page}?group=bank", "https")
        tab.page.evaluate(NEXT_FRAME)
        expect(tab.page.locator("tbody tr").first).to_be_visible()
        assert tab.page.get_by_role("main").get_by_role("button", name=actions).all_inner_texts() == [], page
