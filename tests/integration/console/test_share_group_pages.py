"""A share consumer of librdkafka, as the command line and the console show it."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from playwright.sync_api import expect

from ottla.local.cluster import LocalCluster
from ottla.sync import Admin, Producer
from tests.integration.conftest import running
from tests.integration.console.tab import ConsoleTab
from tests.integration.console.test_topic_and_group_pages import click, open_dialog, rows, submit
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    settings = {"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "3", **LONG_LEASE}
    yield from running(tmp_path_factory.mktemp("shares") / "cluster", settings)


def test_a_share_group_is_shown_reset_and_deleted(cluster: LocalCluster, tab: ConsoleTab) -> None:
    def ottla(line: str) -> str:
        command = [sys.executable, "-m", "ottla", *line.split(), "--bootstrap", cluster.bootstrap]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=LIMIT_S).stdout

    page = tab.page
    with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        admin.create_topic("jobs", partitions=1)
        for number in range(10):
            producer.send_and_wait("jobs", b"%d" % number)
        ottla("groups configs workers --set share.auto.offset.reset=earliest")
        settings = {"bootstrap.servers": cluster.nodes[0].kafka, "group.id": "workers"}
        with closing(ShareConsumer(settings | {"share.acknowledgement.mode": "explicit"})) as consumer:
            consumer.subscribe(["jobs"])
            for record in consumer.poll(LIMIT_S):
                consumer.acknowledge(
                    record, AcknowledgeType.RELEASE if record.offset() in (2, 6) else AcknowledgeType.ACCEPT
                )
            consumer.commit_sync()
            assert ottla("groups list --type share").split()[-5:] == ["workers", "share", "Stable", "share", "0"]
            row = ottla("groups describe workers").splitlines()[1]
            assert row.split() == ["workers", "share", "jobs", "0", "2", "10", "2", "1"]
            tab.visit(cluster.node(2).http, "/groups")
            expect(rows(page, "Groups")).to_contain_text("workers Share group")
            tab.check_page()
            page.get_by_role("link", name="workers", exact=True).click()
            expect(page.get_by_role("columnheader", name="Start offset")).to_be_visible()
            expect(rows(page, "Members")).to_contain_text("jobs 0")
            expect(page.locator(".stats")).to_contain_text(re.compile(r"Lag\s*2\s*records"))
            tab.check_page()
        dialog = open_dialog(page, "Reset offsets")
        click(dialog, "Dry run")
        expect(dialog).to_contain_text("including those that were already acknowledged")
        submit(dialog, "Reset the offsets")
        expect(page.locator(".stats")).to_contain_text(re.compile(r"Lag\s*10\s*records"))
        open_dialog(page, "Delete offsets").get_by_label("Topic").select_option("jobs")
        submit(dialog, "Delete the offsets")
        assert not admin.group_offsets("workers")
        open_dialog(page, "Delete").get_by_label("to confirm").fill("workers")
        tab.expects_failed_requests = True
        submit(dialog, "Delete the group")
        assert not admin.groups()
