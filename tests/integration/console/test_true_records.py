"""Downloads have the produced bytes, counts are exact, and the tail is live only while it is."""

import json
import re
from contextlib import ExitStack

import pytest
from playwright.sync_api import expect

from ottla.client.errors import ClientError
from ottla.client.json_records import decode
from ottla.sync import Admin, Producer
from tests.integration.conftest import running
from tests.integration.console.test_messages import button, create_topic, rows
from tests.needs import only_with
from tests.ottla.payloads.registry_server import registry

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

AVRO = b"\0\0\0\0\1\x08anna"
VALUES = [b"\x80", b"\x93\x01\x02\x03", None, b"", b"null", b'{"price": 1.10}', b"\xff\xfe", AVRO]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with registry() as server:
        schema = {"type": "record", "name": "User", "fields": [{"name": "card", "type": "string"}]}
        server.register("users-value", {"schema": json.dumps(schema)})
        server.register("users-key", {"schemaType": "JSON", "schema": '{"type": "object"}'})
        settings = {
            "console.masking.rules": '[{"topics": "masked", "fields": ["card"]}]',
            "console.schema.registry.url": server.url,
        }
        yield from running(tmp_path_factory.mktemp("records"), settings)


def send(cluster, topic, values, **options):
    with Producer(cluster.bootstrap) as producer:
        for value in values:
            producer.send(topic, value, **options)


def download(tab, file_format=None):
    button(tab, "Download").click()
    dialog = tab.page.get_by_role("dialog")
    if file_format:
        dialog.get_by_label("File").select_option(file_format)
    with tab.page.expect_download() as started:
        dialog.get_by_role("button", name="Download").click()
    return started.value.path().read_bytes().splitlines()


def test_a_download_has_the_produced_bytes_whatever_a_panel_shows(cluster, tab):
    create_topic(cluster, "exact")
    send(cluster, "exact", VALUES, key=b"\xff", headers=[("h", None)])
    tab.visit(cluster.node(1).http, "/topics/exact/messages?partition=0&offset=7")
    tab.page.get_by_label("Format of values").select_option("text")
    tab.page.get_by_label("Close the record").click()
    expect(rows(tab).first).to_contain_text('{"card":"anna"}')
    assert [(each.value, each.key, each.headers) for each in map(decode, download(tab))] == [
        (value, b"\xff", (("h", None),)) for value in VALUES
    ]
    formats = [json.loads(line)["value_format"] for line in download(tab, "decoded")]
    assert formats[::-1] == ["msgpack", "msgpack", "tombstone", "text", "json", "json", "binary", "avro"]


def test_records_with_the_ids_of_a_registry_are_decoded_and_searched(cluster, tab):
    create_topic(cluster, "users")
    send(cluster, "users", [AVRO, AVRO.replace(b"anna", b"bert")], key=b'\0\0\0\0\2{"id":7}')
    send(cluster, "users", [b"\0\0\0\0\x63\x08carl"])
    tab.visit(cluster.node(1).http, "/topics/users/messages?partition=0&offset=2")
    expect(tab.page.get_by_role("region", name="Record")).to_contain_text("99")
    tab.visit(cluster.node(1).http, '/topics/users/messages?text="card":"bert"')
    expect(tab.page.locator(".list-status")).to_have_text("1 match in 3 records")
    expect(rows(tab)).to_contain_text([re.compile(r'{"id":7}.*{"card":"bert"}')])


def test_a_masked_download_cannot_be_imported(cluster, tab):
    create_topic(cluster, "masked")
    send(cluster, "masked", [AVRO, b'{"card": "anna"}'])
    tab.visit(cluster.node(1).http, "/topics/masked/messages")
    lines = download(tab)
    assert [(each["masked"], each["value"]) for each in map(json.loads, lines)] == [(True, {"card": "***"})] * 2
    with pytest.raises(ClientError, match="it is masked"):
        decode(lines[0])


def test_a_search_says_that_there_are_more_and_never_reads_less(cluster, tab):
    create_topic(cluster, "needles")
    send(cluster, "needles", [b"needle"] * 226 + [b"hay"] * 19_800)
    tab.visit(cluster.node(1).http, "/topics/needles/messages?text=needle")
    for status in ("The first 100 matches; there are more", "The first 200 matches; there are more"):
        expect(tab.page.locator(".list-status")).to_have_text(status)
        button(tab, "Show older records").click()
    expect(tab.page.locator(".list-status")).to_have_text("226 matches in 20,026 records")
    tab.visit(cluster.node(1).http, "/topics/needles/messages?from_ms=2000&to_ms=1000")
    expect(tab.page.get_by_text("The range ends before it begins")).to_be_visible()


@only_with("cel-expr-python")
def test_each_reason_of_a_filter_has_its_count(cluster, tab):
    create_topic(cluster, "mixed")
    send(cluster, "mixed", [b"\xff\xfe", b"\xff\xfd", b'{"id": 99999999999999999999}', b'{"id": 2}'])
    tab.visit(cluster.node(1).http, "/topics/mixed/messages?filter=value.id>1")
    expect(tab.page.get_by_text("Skipped 2 records")).to_contain_text("binary")
    expect(tab.page.get_by_text("Skipped 1 record ")).not_to_contain_text("binary")
    expect(rows(tab)).to_have_count(1)


def test_added_partitions_hide_no_key_and_no_new_record(cluster, tab):
    create_topic(cluster, "grown")
    send(cluster, "grown", [b"old"] * 30, key=b"anna")
    tab.visit(cluster.node(1).http, "/topics/grown/messages?key=anna&live=1")
    expect(tab.page.locator(".list-status")).to_have_text("Live: 0 new records")
    with Admin(cluster.bootstrap) as admin:
        admin.create_partitions("grown", 7, move_keys=True)
        admin.topics(catch_up=True)
    send(cluster, "grown", [b"new"], key=b"anna", partition=6)
    expect(tab.page.locator(".list-status")).to_have_text("Live: 1 new record")
    tab.visit(cluster.node(1).http, "/topics/grown/messages?key=anna")
    expect(tab.page.locator(".list-status")).to_have_text("31 matches in 31 records")


@only_with("cel-expr-python")
def test_a_tail_with_a_filter_says_that_it_is_not_connected_and_continues(cluster, tab):
    create_topic(cluster, "dropped")
    tab.expects_failed_requests = True
    tab.page.route("**/tail?*", lambda route: route.abort())
    tab.visit(cluster.node(1).http, "/topics/dropped/messages?filter=offset>=0&live=1")
    expect(tab.page.locator(".list-status")).to_have_text("Not connected: 0 new records")
    send(cluster, "dropped", [b"in the gap"])
    tab.page.unroute("**/tail?*")
    expect(tab.page.locator(".list-status")).to_have_text("Live: 1 new record")


def test_a_tail_is_not_live_while_the_cluster_has_no_quorum(cluster, tab):
    create_topic(cluster, "stalled")
    tab.expects_failed_requests = True
    tab.visit(cluster.node(1).http, "/topics/stalled/messages?live=1")
    status = tab.page.locator(".list-status")
    expect(status).to_have_text("Live: 0 new records")
    cluster.kill(2)
    cluster.kill(3)
    expect(status).to_have_text("Waiting for a leader: 0 new records")
    cluster.start(2)
    cluster.start(3)
    send(cluster, "stalled", [b"\x80"])
    expect(status).to_have_text("Live: 1 new record")
    expect(rows(tab)).to_contain_text(["MessagePack {}"])


def test_an_offline_partition_is_named_and_hides_no_other(cluster, tab):
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic("split", assignments=[[1], [3]], configs={"min.insync.replicas": "1"})
        for partition in (0, 1):
            send(cluster, "split", [b"old %d" % partition], partition=partition)
        cluster.stop(3)
    try:
        tab.expects_failed_requests = True
        tab.visit(cluster.node(1).http, "/topics/split/messages")
        status = tab.page.locator(".list-status")
        expect(status).to_have_text("1 of 1 record; others were not read")
        expect(tab.page.get_by_text("lacks the records of 1 partition that had no leader: 1.")).to_be_visible()
        button(tab, "Download").click()
        dialog = tab.page.get_by_role("dialog")
        dialog.get_by_role("button", name="Download").click()
        expect(dialog.get_by_role("alert")).to_contain_text("would lack records, because split-1 has no leader")
        button(tab, "Cancel").click()
        button(tab, "Live tail").click()
        send(cluster, "split", [b"new 0"], partition=0)
        expect(status).to_have_text("Waiting for a leader: 1 new record")
    finally:
        cluster.start(3)
    expect(status).to_have_text("Live: 1 new record")
    button(tab, "Search again").click()
    expect(rows(tab)).to_contain_text(["new 0", "old 1", "old 0"])


def test_a_tail_that_moves_to_another_node_continues_from_its_position(cluster, tab):
    create_topic(cluster, "moved")
    tab.expects_failed_requests = True
    tab.visit(cluster.node(1).http.replace("127.0.0.1", "localhost"), "/topics/moved/messages?live=1")
    status = tab.page.locator(".list-status")
    expect(status).to_contain_text("Live")
    send(cluster, "moved", [b"before"])
    expect(status).to_have_text("Live: 1 new record")
    # The page moves only after the gap has its records.
    tab.page.route("**/livez", lambda route: route.abort())
    cluster.kill(1)
    send(cluster, "moved", [b"in the gap"] * 246)
    tab.page.unroute("**/livez")
    expect(tab.page).to_have_url(re.compile(r"^http://127\.0\.0\.1"))
    expect(status).to_have_text("Live: 247 new records")
    expect(tab.page.get_by_role("table", name="Records")).to_have_attribute("aria-rowcount", "248")


def test_a_download_that_breaks_off_says_so_and_saves_no_file(cluster, tab):
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic("broken", assignments=[[1], [3]], configs={"min.insync.replicas": "1"})
    send(cluster, "broken", [b"committed"], partition=1)
    tab.expects_failed_requests = True
    tab.visit(cluster.node(1).http, "/topics/broken/messages")
    saved = []
    tab.page.on("download", lambda file: saved.append(file.suggested_filename))
    button(tab, "Download").click()
    dialog = tab.page.get_by_role("dialog")
    with ExitStack() as afterwards:
        with Producer(cluster.bootstrap, transactional_id="open") as producer, producer.transaction() as transaction:
            # The download begins, and waits for this record while the other partition loses its leader.
            transaction.send("broken", b"pending", partition=0).result()
            with tab.page.expect_response(re.compile("/download")) as begun:
                dialog.get_by_role("button", name="Download").click()
            assert begun.value.ok
            cluster.stop(3)
            afterwards.callback(cluster.start, 3)
        expect(dialog.get_by_role("alert")).to_contain_text("The download broke off, so no file was saved")
    assert saved == []
