"""The page of a topic's messages in a browser, and the searches behind it."""

import asyncio
import csv
import json
import random
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
from playwright.sync_api import Locator, expect

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.records.compression import Compression
from ottla.sync import Admin, Consumer, Producer
from tests.integration.console.message_data import append_batches, batch_of, stream_events
from tests.integration.console.tab import ConsoleTab
from tests.integration.node_logs import assert_quiet
from tests.needs import only_with
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = pytest.mark.level("nightly")

START_MS = time.time_ns() // 10**6 - 3_600_000
HOSTILE = b'{"id": 12345678901234567890123, "name": "<img src=x onerror=alert(1)>\xe2\x80\xaegpj.exe"}'


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    settings = LONG_LEASE | {"console.masking.rules": '[{"topics": "pay*", "fields": ["card"]}]'}
    folder = tmp_path_factory.mktemp("messages") / "cluster"
    made = LocalCluster.init(folder, nodes=1, base_port=free_base_port(1, random.Random()), settings=settings)
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()
        assert_quiet(each.log for each in made.nodes)


def create_topic(node: LocalCluster, topic: str, partitions: int = 1) -> None:
    with Admin(node.bootstrap) as admin, Consumer(node.bootstrap) as consumer:
        admin.create_topic(topic, partitions=partitions)
        # This waits until the partitions have their leader.
        consumer.offsets({(topic, each): 0 for each in range(partitions)})


def search(node: LocalCluster, topic: str, **query: object) -> tuple[list[dict[str, Any]], dict[str, Any]]:
    """Return the matches and the last event."""
    with urlopen(
        f"http://{node.nodes[0].http}/api/v1/topics/{topic}/messages?{urlencode(query)}", timeout=LIMIT_S
    ) as body:
        events = list(stream_events(body))
    return [record for each in events for record in each["records"]], events[-1]


def rows(tab: ConsoleTab) -> Locator:
    return tab.page.locator(".record-table tbody tr:not([aria-hidden])")


def button(tab: ConsoleTab, name: str) -> Locator:
    return tab.page.get_by_role("button", name=name, exact=True)


@pytest.mark.parametrize("order", ["newest", "oldest"])
def test_pages_have_each_record_once_in_the_order_of_time(node: LocalCluster, order: str) -> None:
    create_topic(node, order, 3)
    # The large records do not fit into the memory of a partition's scan.
    for partition, (count, size) in enumerate([(700, 10), (90, 100_000), (5, 10)]):
        first_ms = START_MS + 300 * partition
        batches = [batch_of([b"x" * size] * 5, first_ms + first) for first in range(0, count, 5)]
        append_batches(node.bootstrap, order, partition, batches)
    found, last = search(node, order, order=order, limit=170)
    while last["positions"]:
        more, last = search(node, order, order=order, limit=170, positions=last["positions"])
        found += more
    assert len({(each["partition"], each["offset"]) for each in found}) == len(found) == 795
    times = [each["timestamp_ms"] for each in found]
    assert times == sorted(times, reverse=order == "newest")

    between, _ = search(node, order, order=order, from_ms=START_MS + 389, to_ms=START_MS + 390)
    assert sorted((each["partition"], each["offset"]) for each in between) == [(0, 389), (0, 390), (1, 89)]
    between, _ = search(node, order, order=order, partitions=0, from_offset=7, to_offset=8)
    assert sorted(each["offset"] for each in between) == [7, 8]


def test_a_search_passes_a_decompression_bomb_and_says_so(node: LocalCluster) -> None:
    create_topic(node, "bombs")
    noise = random.Random(1).randbytes(60_000)
    bomb = batch_of([noise, bytes(40 << 20)], START_MS, Compression.ZSTD)
    append_batches(node.bootstrap, "bombs", 0, [batch_of([b"a"], START_MS), bomb, batch_of([b"b"], START_MS)])
    found, last = search(node, "bombs")
    assert [each["value"]["text"] for each in found] == ["b", "a"]
    assert last["problems"]["unreadable"] == 2


@only_with("cel-expr-python")
def test_an_explosive_filter_ends_only_the_worker_for_filters(node: LocalCluster) -> None:
    create_topic(node, "long")
    append_batches(node.bootstrap, "long", 0, [batch_of([b"x" * 900_000], START_MS)])
    grown = "[value]" + f".map(a, {'+'.join('a' * 20)})" * 5 + "[0].matches('y')"
    slow = f"{list(range(90))}.all(a, {list(range(90))}.all(b, !value.matches('x{{99}}y')))"
    # The tail keeps the other worker from ending as idle on a busy machine.
    with urlopen(f"http://{node.nodes[0].http}/api/v1/topics/long/messages/tail", timeout=LIMIT_S) as tail:
        events = stream_events(tail)
        next(events)
        for expression, status, reason in ((grown, 400, b"more memory"), (slow, 503, b"memory or CPU time")):
            with pytest.raises(HTTPError) as refusal:
                search(node, "long", filter=expression)
            with refusal.value as response:
                assert (response.code, reason in response.read()) == (status, True)
        append_batches(node.bootstrap, "long", 0, [batch_of([b"new"], START_MS)])
        assert next(each["records"] for each in events if each["records"])[0]["value"]["text"] == "new"
    assert len(search(node, "long", filter="size(value) > 5")[0]) == 1


@pytest.mark.needs("chromium")
@only_with("cel-expr-python")
def test_a_million_records_are_searched_with_progress_and_cancel(node: LocalCluster, tab: ConsoleTab) -> None:
    create_topic(node, "million")
    usual = batch_of((b'{"id":%d,"status":"paid"}' % each for each in range(10_000)), START_MS, Compression.LZ4)
    oldest = batch_of([*[b"{}"] * 10_000, b'{"status":"Lost"}'], START_MS, Compression.LZ4)
    append_batches(node.bootstrap, "million", 0, [oldest, *[usual] * 99])
    tab.visit(node.nodes[0].http, "/topics/million/messages")
    expect(tab.page.get_by_text("100 of 1,000,001 records")).to_be_visible()

    button(tab, "Expression, time, header").click()
    tab.page.get_by_label("Filter expression").fill('value.status == "Lost"')
    tab.page.keyboard.press("Enter")
    expect(tab.page.get_by_text(re.compile(r"Read [1-9][\d,]* of 1,000,001"))).to_be_visible()
    button(tab, "Cancel").click()
    expect(tab.page.get_by_text(re.compile(r"Cancelled: 0 matches in [\d,]+ of 1,000,001"))).to_be_visible()

    tab.page.get_by_label("Filter expression").fill("")
    tab.page.get_by_label("Key", exact=True).fill("key-10000")
    tab.page.keyboard.press("Enter")
    expect(tab.page.get_by_text("1 match in 1,000,001 records")).to_be_visible()
    expect(rows(tab)).to_contain_text(['{"status":"Lost"}'])
    button(tab, "Clear").click()
    expect(tab.page.get_by_label("Key", exact=True)).to_have_value("")


@contextmanager
def producing(node: LocalCluster, topic: str) -> Iterator[list[int]]:
    """Send 1,000 records a second. Afterwards, the yielded list holds the number of records sent."""
    stop, sent = threading.Event(), [0]

    def run() -> None:
        began_s = time.monotonic()
        with Producer(node.bootstrap) as producer:
            while not stop.wait(0.02) and (passed_s := time.monotonic() - began_s) < LIMIT_S:
                while sent[0] < passed_s * 1000:
                    producer.send(topic, b'{"number": %d}' % sent[0])
                    sent[0] += 1

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield sent
    finally:
        stop.set()
        thread.join()


@pytest.mark.needs("chromium")
def test_a_tail_follows_holds_and_pauses_without_losing_count(node: LocalCluster, tab: ConsoleTab) -> None:
    create_topic(node, "ticks", 3)
    tab.visit(node.nodes[0].http, "/topics/ticks/messages")
    expect(tab.page.get_by_text("This topic has no records")).to_be_visible()
    button(tab, "Live tail").click()
    status = tab.page.locator(".list-status")
    with producing(node, "ticks") as sent:
        expect(status).to_have_text(re.compile(r"Live: \d+,\d+ new"))
        tab.page.locator(".record-table .table").evaluate("(table) => { table.scrollTop = 400 }")
        newer = tab.page.locator(".new-records")
        expect(newer).to_be_visible()
        held, count = rows(tab).first.inner_text(), newer.inner_text()
        expect(newer).not_to_have_text(count)
        assert rows(tab).first.inner_text() == held
        newer.click()
        expect(rows(tab).first).not_to_have_text(held, use_inner_text=True)
        button(tab, "Pause").click()
        expect(status).to_contain_text("Paused")
    with Producer(node.bootstrap) as producer:
        for _ in range(1500):
            producer.send("ticks", b"in the pause")
    expect(tab.page.get_by_text("in the pause")).to_have_count(0)
    button(tab, "Resume").click()
    expect(rows(tab).first).to_contain_text("in the pause")
    tab.page.wait_for_function(
        r"""(total) => [...document.body.innerText.matchAll(/(?:Live:|Skipped) ([\d,]+)/g)]
            .reduce((sum, [, digits]) => sum + Number(digits.replaceAll(",", "")), 0) === total""",
        arg=sent[0] + 1500,
    )


@pytest.mark.needs("chromium")
def test_a_record_is_produced_linked_resent_and_downloaded(node: LocalCluster, tab: ConsoleTab) -> None:
    create_topic(node, "orders")
    with Producer(node.bootstrap) as producer:
        producer.send("orders", HOSTILE, key=b"=1+1", headers=[("trace", b"\xff\x00")])
    tab.visit(node.nodes[0].http, "/topics/orders/messages?partition=0&offset=0")
    panel = tab.page.get_by_role("region", name="Record")
    expect(panel).to_contain_text('"id": 12345678901234567890123')
    expect(panel).to_contain_text("<img src=x onerror=alert(1)>\\u202egpj.exe")
    tab.check_page()

    button(tab, "Resend").click()
    tab.page.get_by_role("dialog").get_by_role("button", name="Resend").click()
    expect(panel).to_contain_text("Partition 0, offset 1")
    with Consumer(node.bootstrap) as consumer:
        consumer.assign([("orders", 0)], start=1)
        copy = next(iter(consumer))
    assert (copy.key, copy.value, copy.headers) == (b"=1+1", HOSTILE, (("trace", b"\xff\x00"),))

    tab.expects_failed_requests = True
    button(tab, "Produce").click()
    dialog = tab.page.get_by_role("dialog")
    dialog.get_by_label("Value").fill('{"total": ')
    dialog.get_by_role("button", name="Produce").click()
    expect(dialog.get_by_role("alert")).to_contain_text("cannot be sent as json")
    dialog.get_by_label("Value").fill('{"total": 5}')
    dialog.get_by_label("Headers").fill("source=console")
    dialog.get_by_role("button", name="Produce").click()
    expect(panel).to_contain_text("sourceconsole")
    expect(rows(tab)).to_have_count(3)
    rows(tab).last.click()
    expect(tab.page).to_have_url(re.compile(r"\?partition=0&offset=0$"))

    button(tab, "Download").click()
    dialog.get_by_label("File").select_option("csv")
    with tab.page.expect_download() as download:
        dialog.get_by_role("button", name="Download").click()
    with download.value.path().open(newline="", encoding="utf-8") as file:
        assert [each["key"] for each in csv.DictReader(file)] == ["", "'=1+1", "'=1+1"]


def test_no_operation_shows_a_masked_field(node: LocalCluster) -> None:
    create_topic(node, "payments")
    append_batches(node.bootstrap, "payments", 0, [batch_of([b'{"card":"4111","total":5}', b"card 4111"], START_MS)])
    base = f"http://{node.nodes[0].http}/api/v1/topics/payments/messages"
    for path in ("?format=text", "/0/0?format=hex", "/download?format=hex", "/download?file_format=csv"):
        with urlopen(base + path, timeout=LIMIT_S) as response:
            body = response.read()
        assert b"total" in body
        assert not re.search(rb"card\W+4111|34 31 31 31|base64", body)
    with urlopen(base + "/tail?positions=0:0", timeout=LIMIT_S) as response:
        records = next(each["records"] for each in stream_events(response) if each["records"])
    assert json.loads(records[0]["value"]["text"]) == {"card": "***", "total": 5}
    assert search(node, "payments", text="4111", format="text")[0] == []


@pytest.mark.needs("chromium")
def test_a_time_finds_imported_records_or_says_where_it_has_stopped(node: LocalCluster, tab: ConsoleTab) -> None:
    create_topic(node, "imported")
    append_batches(node.bootstrap, "imported", 0, [batch_of([b"new"], START_MS), batch_of([b"old"] * 246, 1000)])
    address, status = "/topics/imported/messages?from_ms=1100&to_ms=1153", tab.page.locator(".list-status")
    tab.visit(node.nodes[0].http, address)
    expect(status).to_have_text("54 matches in 247 records")

    append_batches(node.bootstrap, "imported", 0, [batch_of([b""] * 10_000, START_MS, Compression.LZ4)] * 10)
    tab.visit(node.nodes[0].http, address)
    expect(status).to_have_text("0 matches in 0 records; others were not read")
    expect(tab.page.get_by_text("It leaves out 100,247 records")).to_be_visible()
    expect(tab.page.locator(".empty")).to_have_text("No record in what was read so far")
    button(tab, "Search them, too").click()
    expect(status).to_have_text("54 matches in 100,247 records")

    tab.visit(node.nodes[0].http, "/topics/imported")
    button(tab, "Truncate").click()
    dialog = tab.page.get_by_role("dialog")
    dialog.get_by_label("Records").select_option("time")
    dialog.get_by_label("Time (local)").fill("2000-01-01T00:00")
    dialog.get_by_label("to confirm").fill("imported")
    button(tab, "Delete the records").click()
    expect(tab.page.locator(".toast")).to_contain_text("Nothing was deleted. Deleting stops at each partition's first")


@pytest.mark.needs("chromium")
def test_a_download_says_that_its_limit_leaves_records_out(node: LocalCluster, tab: ConsoleTab) -> None:
    create_topic(node, "many")
    append_batches(node.bootstrap, "many", 0, [batch_of([b""] * 10_000, START_MS, Compression.LZ4)] * 10)
    tab.visit(node.nodes[0].http, "/topics/many/messages")
    button(tab, "Download").click()
    dialog = tab.page.get_by_role("dialog")
    append_batches(node.bootstrap, "many", 0, [batch_of([b""] * 500, START_MS)])
    dialog.get_by_role("button", name="Download").click()
    expect(dialog.get_by_role("status")).to_contain_text("may lack the newest 500")
    dialog.get_by_label("At most").fill("100500")
    expect(dialog.get_by_role("status")).to_have_count(0)
    with tab.page.expect_download() as download:
        dialog.get_by_role("button", name="Download").click()
    assert download.value.path().read_bytes().count(b"\n") == 100_500
    tab.visit(node.nodes[0].http, "/topics/many/messages?text=absent")
    expect(tab.page.locator(".list-status")).to_have_text("0 matches in 100,500 records")
    button(tab, "Download").click()
    expect(dialog.get_by_label("At most")).to_have_value("100000")
    expect(dialog.get_by_role("status")).to_have_count(0)


@pytest.mark.needs("chromium")
def test_a_tail_names_the_transaction_that_holds_it_back(node: LocalCluster, tab: ConsoleTab) -> None:
    create_topic(node, "held")
    tab.visit(node.nodes[0].http, "/topics/held/messages?live=1")
    status = tab.page.locator(".list-status")
    expect(status).to_have_text("Live: 0 new records")
    with Producer(node.bootstrap, transactional_id="slow") as producer, producer.transaction() as transaction:
        transaction.send("held", b"pending").result()
        append_batches(node.bootstrap, "held", 0, [batch_of([b"behind it"], START_MS)])
        expect(status).to_have_text("Waiting for a transaction: 0 new records")
        expect(tab.page.get_by_text("open transaction at offset 0 of partition 0")).to_be_visible()
        expect(tab.page.get_by_text("This topic has no records")).to_have_count(0)
    expect(status).to_have_text("Live: 2 new records")


@pytest.mark.needs("chromium")
def test_a_name_keeps_its_case_in_an_error(node: LocalCluster, tab: ConsoleTab) -> None:
    create_topic(node, "lower")
    tab.expects_failed_requests = True
    tab.visit(node.nodes[0].http, "/topics/lower/messages?partitions=5")
    expect(tab.page.get_by_role("alert")).to_contain_text("lower has 1 partition")


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("missing", ["app.js", "ui/api.js", "*.js"])
def test_a_script_that_does_not_load_is_an_error(node: LocalCluster, tab: ConsoleTab, missing: str) -> None:
    tab.expects_failed_requests = True
    tab.page.route(f"**/static/{missing}", lambda route: route.abort())
    tab.page.goto(f"http://{node.nodes[0].http}/")
    expect(tab.page.get_by_role("alert")).to_contain_text("could not be loaded")
    expect(tab.page.get_by_text("Loading the Ottla console")).to_be_hidden()
