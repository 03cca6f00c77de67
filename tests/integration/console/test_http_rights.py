"""Every route of the HTTP listener needs a login and a right, and quotas apply. The routes come from the code."""

import socket
import ssl
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict
from google.protobuf.message_factory import GetMessageClass

from docgen.openapi import NODE, WORKER, routes_in
from ottla.client.security.acl_roles import CLUSTER_NAME, GROUP, TOPIC, allowing_acls
from ottla.cluster.security.authorization.requirements import REQUIRED
from ottla.kraft.metadata.acls import ResourceKind
from ottla.sync import Admin
from ottla.v1 import admin_pb2 as pb
from tests.cluster.security.authorization.secured import METHODS
from tests.integration.console.failing_app import running_app
from tests.integration.console.operations_client import OperationAnswer, OperationsClient, running_secure_node
from tests.integration.console.route_samples import sample_request
from tests.support.filled_requests import fill
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

SETTINGS = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0", "lab.enable": "true"}
NAMES, MISSING = {"topic": "payroll", "group": "bank"}, {"topic": "absent", "group": "nothing"}
CARD = "4111222233334444"
CLUSTER = pb.ACL_RESOURCE_TYPE_CLUSTER
DESCRIBING = dict.fromkeys((TOPIC, GROUP, CLUSTER), ("describe", "describe-configs"))
MESSAGING = "/ottla.v1.MessagingService"

ROUTES = {f"{each.method} {each.pattern}": each for each in (*routes_in(WORKER), *routes_in(NODE))}
LOGIN, LIVE = "POST /session", "GET /live"
"""The first needs no login. The second answers with the statuses of other routes."""
FREE = ("GET /session", "DELETE /session", "GET /rights")
FILTERED = {
    **dict.fromkeys(("GET /topics", "GET /groups", "GET /health", "GET /dead-letters", "GET /retries"), 200),
    "GET /groups/{group}/dead-letters": 200,
    "GET /groups/{group}/retries": 200,
    "GET /groups/{group}/dead-letters/{number}": 404,
    "POST /groups/{group}/dead-letters/{number}/value": 404,
    "GET /groups/{group}/retries/{topic}/{partition}/{offset}": 404,
}
"""These routes omit what the caller may not see, and return this status if nothing is left."""


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OperationsClient]:
    """The topic exists, and the group has an offset, a dead letter and a retry. The worker has read them."""
    for made in running_secure_node(tmp_path_factory.mktemp("rights"), SETTINGS):
        made.do("POST", "/topics", topic="payroll", partitions=1)
        made.send_orders("payroll", [(how, {"id": 1, "card": CARD, "fail": how}) for how in ("invalid", "later")])
        with running_app(tmp_path_factory.mktemp("bank"), made.cluster, "bank", "payroll"):
            for path in ("/groups/bank/dead-letters", "/groups/bank/retries"):
                made.get_when(path, lambda found: found["matching"] == 1 and found["rows"][0]["exception"])
            made.get_when("/groups/bank", lambda found: found["positions"][0]["committed_offset"] is not None)
        made.get_when("/groups/bank", lambda found: not found["members"])
        yield made


def new_user(admin: OperationsClient, name: str, rights: Mapping[Any, Sequence[str]]) -> OperationsClient:
    """Add a user with operations for all resources of some types."""
    with Admin(admin.cluster.admin_access()) as client:
        for kind, operations in rights.items():
            resource = CLUSTER_NAME if kind == CLUSTER else "*"
            client.create_acls(allowing_acls(f"User:{name}", operations, kind, resource))
        client.set_password(name, "correct horse")
    user = OperationsClient(admin.cluster, name, "correct horse")
    user.get_when("/session", bool)
    return user


def ask_api(user: OperationsClient, names: Mapping[str, str], only: str = "") -> dict[str, OperationAnswer]:
    """Call all operations of the console, or those whose name begins with `only`."""
    routes = {key: each for key, each in ROUTES.items() if key not in (LOGIN, LIVE) and key.startswith(only)}
    return {key: user.ask_listener(each.method, *sample_request(each, names)) for key, each in routes.items()}


def ask_pages_and_calls(
    admin: OperationsClient, user: OperationsClient, names: Mapping[str, str]
) -> dict[str, OperationAnswer]:
    """Request all pages and calls. The node lists them in its error responses for unknown paths."""
    pages = admin.ask_listener("GET", "/metrics/unknown").body["error"].partition("the pages are ")[2].split(", ")
    calls = admin.ask_listener("POST", f"{MESSAGING}/Unknown").body["message"].partition("methods are ")[2].split(", ")
    answers = {each: user.ask_listener("GET", each) for each in pages}
    resources = {ResourceKind.TOPIC: names["topic"], ResourceKind.GROUP: names["group"]}
    for path in calls:
        name = path.rpartition("/")[2]
        message = fill(GetMessageClass(METHODS[name].input_type)(), resources, ResourceKind.TOPIC)
        answers[name] = user.ask_listener("POST", path, MessageToDict(message))
    assert {"/metrics", "Publish"} < answers.keys()
    return answers


def statuses_except(refusal: int, answers: Mapping[str, OperationAnswer]) -> dict[str, int]:
    return {key: each.status for key, each in answers.items() if each.status != refusal}


def test_only_probes_and_the_consoles_files_need_no_login(admin: OperationsClient) -> None:
    stranger = OperationsClient(admin.cluster, "", "")
    answers = ask_api(stranger, NAMES) | ask_pages_and_calls(admin, stranger, NAMES)
    answers |= {
        LIVE: stranger.call("GET", "/live?path=/topics"),
        LOGIN: stranger.call("POST", "/session", user="admin"),
    }
    assert statuses_except(401, answers) == {"/livez": 200, "/readyz": 200, "/startupz": 200}
    (page,) = {stranger.ask_listener("GET", each) for each in ("/topics/payroll", "/topics/absent")}
    assert page.status == stranger.ask_listener("GET", "/").status == 200


def test_a_user_without_rights_gets_nothing_and_cannot_tell_hidden_from_missing(admin: OperationsClient) -> None:
    nobody = new_user(admin, "nobody", {})
    hidden, missing = (ask_api(nobody, it) | ask_pages_and_calls(admin, nobody, it) for it in (NAMES, MISSING))
    free = [*FREE, *(key for key in hidden if key in REQUIRED and not REQUIRED[key].rights)]
    assert statuses_except(403, hidden) == dict.fromkeys(free, 200) | FILTERED
    for key in hidden.keys() - {"GET /session"}:
        assert str(hidden[key]) == str(missing[key]).replace("absent", "payroll").replace("nothing", "bank"), key
        assert hidden[key].status != 403 or "User:nobody from 127.0.0.1 may not" in str(hidden[key].body), key
    assert [each for each in (*NAMES.values(), CARD) if each in str(missing)] == []
    paths = [f"path=/{each}" for each in ("overview", "topics/payroll", "groups/bank")]
    assert [each["status"] for each in nobody.first_events(f"/live?{'&'.join(paths)}", len(paths))] == [403] * 3


def test_the_right_to_describe_shows_no_record_and_no_log(admin: OperationsClient) -> None:
    def with_records(answers: Mapping[str, OperationAnswer]) -> list[str]:
        return [key for key, each in answers.items() if CARD in str(each.body)]

    answers = ask_api(new_user(admin, "watcher", DESCRIBING), NAMES, "GET")
    assert with_records(answers) == []
    denied = {key for key, each in answers.items() if each.status == 403}
    # The plan of a purge needs the right to carry it out.
    assert denied == {key for key in answers if "/messages" in key or "/support" in key or "/purge-plan" in key}
    assert len(with_records(ask_api(admin, NAMES, "GET /groups"))) == 4, "the requests find the records"


def test_the_right_to_read_records_allows_no_change(admin: OperationsClient) -> None:
    reader = new_user(admin, "reader", DESCRIBING | {TOPIC: ("read", "describe-configs")})
    answers = ask_api(reader, NAMES, "POST") | ask_api(reader, NAMES, "DELETE")
    assert {key for key in ROUTES if not key.startswith("GET")} == {*answers, LOGIN}
    assert statuses_except(403, answers) == {"DELETE /session": 200}
    calls = {key: each for key, each in ask_pages_and_calls(admin, reader, NAMES).items() if key in METHODS}
    # `Get` only reads. It is allowed, and then refuses the sample request.
    assert statuses_except(403, calls) == {"ListScheduled": 200, "CountScheduled": 200, "Get": 400}


@pytest.mark.parametrize(
    ("quota", "rate", "call"),
    [("producer_byte_rate", 1, "Publish"), ("consumer_byte_rate", 1, "Pull"), ("request_percentage", 0.001, "Publish")],
)
def test_a_quota_limits_the_calls_of_its_user(admin: OperationsClient, quota: str, rate: float, call: str) -> None:
    """The first call exceeds the quota so far that the next one is rejected instead of delayed."""
    bodies = {
        "Publish": {"topic": quota, "records": [{"keyText": str(each)} for each in range(2000)]},
        "Pull": {"group": quota, "topics": [quota], "maxWaitMs": 20_000, "ackDeadlineMs": 1000},
    }
    with Admin(admin.cluster.admin_access()) as client:
        client.create_topic(quota, partitions=1)
        client.alter_client_quotas({"user": quota}, set_={quota: rate})
    user = new_user(admin, quota, {TOPIC: ["all"], GROUP: ["all"]})
    assert admin.ask_listener("POST", f"{MESSAGING}/Publish", bodies["Publish"]).status == 200
    answers = [each.ask_listener("POST", f"{MESSAGING}/{call}", bodies[call]) for each in (user, user, admin)]
    assert [each.status for each in answers] == [200, 429, 200]
    assert f"User:{quota} has exceeded its {quota}" in answers[1].body["message"]


def test_the_mutation_rate_limits_the_console_of_its_user(admin: OperationsClient) -> None:
    with Admin(admin.cluster.admin_access()) as client:
        client.alter_client_quotas({"user": "maker"}, set_={"controller_mutation_rate": 0.001})
    maker = new_user(admin, "maker", {TOPIC: ["create"]})
    answers = [it.call("POST", "/topics", topic=name) for it, name in ((maker, "one"), (maker, "two"), (admin, "two"))]
    assert [each.status for each in answers] == [200, 429, 200], answers


def test_a_quota_limits_the_connections_of_its_address(admin: OperationsClient) -> None:
    with Admin(admin.cluster.admin_access()) as client:
        client.alter_client_quotas({"ip": "127.0.0.9"}, set_={"connection_creation_rate": 1})
    admin.get_when("/clients", lambda found: "127.0.0.9" in str(found["quotas"]))
    host, _, port = admin.cluster.node(1).http.rpartition(":")
    tls = ssl.create_default_context(cafile=admin.cluster.security.ca)
    with ExitStack() as stack:
        opened = [
            stack.enter_context(socket.create_connection((host, int(port)), LIMIT_S, (source, 0)))
            for source in ["127.0.0.9"] * 100 + [host]
        ]
        for each in (opened[0], opened[-1]):
            stack.enter_context(tls.wrap_socket(each, server_hostname=host))
        with pytest.raises((ConnectionError, ssl.SSLEOFError)):
            tls.wrap_socket(opened[-2], server_hostname=host)
