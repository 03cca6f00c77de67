"""Protobuf without a registry, in a browser and in `ottla dead-letters show`."""

import asyncio
import json
import random
import subprocess
import sys
import time

import httpx
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from playwright.sync_api import expect

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin, Consumer, Producer
from ottla.test_cluster.waiting import ConditionWait
from tests.integration.console.failing_app import running_app
from tests.integration.console.test_messages import button, rows, search
from tests.needs import only_with
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = pytest.mark.level("nightly")

FIELDS = [{"name": "card", "number": 1, "type": "TYPE_STRING"}, {"name": "total", "number": 2, "type": "TYPE_INT64"}]
FILE = {
    "name": "shop.proto",
    "package": "shop",
    "syntax": "proto3",
    "message_type": [{"name": "Order", "field": FIELDS}],
}
ORDER = b"\x0a\x044111\x10\x05"
NEWER = b"\x0a\x045500\x10\x07\x78\x01"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("protobuf")
    (folder / "shop.binpb").write_bytes(FileDescriptorSet(file=[FILE]).SerializeToString())
    settings = LONG_LEASE | {
        "console.masking.rules": '[{"topics": "payments", "fields": ["card"]}]',
        "console.protobuf.descriptor.set": str(folder / "shop.binpb"),
    }
    made = LocalCluster.init(
        folder / "cluster", nodes=1, base_port=free_base_port(1, random.Random()), settings=settings
    )
    try:
        asyncio.run(made.up())
        with Admin(made.bootstrap) as admin, Producer(made.bootstrap) as producer:
            for topic in "orders", "payments", "failing":
                admin.create_topic(topic, partitions=1, configs={"console.protobuf.message": "shop.Order"})
                for value in ORDER, NEWER, b"plain 4111":
                    producer.send(topic, value)
        yield made
    finally:
        made.down()


def values_of(node, topic):
    with Consumer(node.bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        return [record.value for record in consumer.until_end()]


@only_with("cel-expr-python")
def test_searches_and_filters_see_the_masked_json(node):
    def offsets(topic, **query):
        return [record["offset"] for record in search(node, topic, **query)[0]]

    assert offsets("payments", filter="value.total > 5") == offsets("payments", text='"total":7') == [1]
    assert (offsets("orders", text="4111"), offsets("payments", text="4111")) == ([2, 0], [])
    assert [record["value"]["text"] for record in search(node, "payments")[0]][::2] == ["", '{"card":"***","total":5}']


def test_records_are_shown_edited_produced_and_resent(node, tab):
    tab.visit(node.nodes[0].http, "/topics/orders/messages?partition=0&offset=0")
    panel, dialog = tab.page.get_by_role("region", name="Record"), tab.page.get_by_role("dialog")
    expect(panel).to_contain_text('"card": "4111"')
    button(tab, "Edit a copy").click()
    dialog.get_by_role("textbox", name="Value").fill('{"total": 6}')
    dialog.get_by_role("button", name="Produce").click()
    expect(panel).to_contain_text('"total": 6')

    tab.expects_failed_requests = True
    button(tab, "Produce").click()
    dialog.get_by_role("textbox", name="Value").fill('{"totl": 8}')
    dialog.get_by_role("button", name="Produce").click()
    expect(dialog.get_by_role("alert")).to_contain_text("has no field totl")
    dialog.get_by_role("textbox", name="Value").fill('{"total": 8}')
    dialog.get_by_role("button", name="Produce").click()
    expect(panel).to_contain_text('"total": 8')

    tab.visit(node.nodes[0].http, "/topics/orders/messages?partition=0&offset=1")
    expect(panel).to_contain_text("It has unknown fields")
    expect(button(tab, "Edit a copy")).to_have_count(0)
    button(tab, "Resend").click()
    dialog.get_by_role("button", name="Resend").click()
    expect(rows(tab)).to_have_count(6)
    tab.check_page()
    assert values_of(node, "orders")[3:] == [b"\x10\x06", b"\x10\x08", NEWER]


def test_dead_letters_are_shown_and_edited_as_json(node, tmp_path):
    def show(number, *options):
        proto = ["--proto", str(node.folder.parent / "shop.binpb"), "--message", "shop.Order"]
        command = [sys.executable, "-m", "ottla", "dead-letters", "show", "g", str(number), *proto, *options]
        return subprocess.check_output([*command, "--bootstrap", node.bootstrap], text=True, timeout=LIMIT_S)

    base = f"http://{node.nodes[0].http}/api/v1/groups/g/dead-letters"
    with running_app(tmp_path, node, "g", "failing"):
        wait = ConditionWait("three dead letters", LIMIT_S)
        while httpx.get(base, timeout=LIMIT_S).json().get("matching") != 3:
            wait.record_obstacle("there are fewer")
            time.sleep(wait.pause_s)
    editable = [httpx.get(f"{base}/{number}", timeout=LIMIT_S).json()["is_editable"] for number in range(3)]
    edits = [
        httpx.post(f"{base}/{number}/value", json={"value": '{"total": 9}'}, timeout=LIMIT_S) for number in range(3)
    ]
    assert (editable, [each.status_code for each in edits]) == ([True, False, False], [200, 400, 400])
    assert json.loads(show(0, "--json"))["value"] == {"card": "", "total": 9}
    assert '"card": "5500"' in show(1)
    assert show(2).endswith("plain 4111\n")
