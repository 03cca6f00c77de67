"""The console with an aborted and an open transaction."""

from collections.abc import Iterator
from contextlib import suppress

import pytest
from playwright.sync_api import expect

from ottla.local.cluster import LocalCluster
from ottla.sync import Admin, Consumer, Producer
from tests.integration.conftest import running
from tests.integration.console.tab import ConsoleTab
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    settings = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1", **LONG_LEASE}
    yield from running(tmp_path_factory.mktemp("transactions") / "cluster", settings)


def test_records_are_labeled_and_a_waiting_group_names_the_transaction(cluster: LocalCluster, tab: ConsoleTab) -> None:
    page, address = tab.page, cluster.nodes[0].http
    with (
        Admin(cluster.bootstrap) as admin,
        Producer(cluster.bootstrap, transactional_id="payments-1", transaction_timeout_ms=600_000) as producer,
        Consumer(cluster.bootstrap, group_id="billing") as member,
    ):
        admin.create_topic("orders", partitions=1)
        with producer.transaction() as tx:
            tx.send("orders", b"apple")
        member.subscribe("orders")
        assert member.poll(LIMIT_S)
        member.commit()
        with suppress(KeyError), producer.transaction() as tx:
            tx.send("orders", b"banana").result()
            raise KeyError
        with producer.transaction() as tx:
            tx.send("orders", b"cherry").result()
            download = page.request.get(f"http://{address}/api/v1/topics/orders/messages/download?to_offset=3")
            assert download.json()["value"] == "apple"
            tab.visit(address, "/groups/billing")
            expect(page.get_by_text("wait for transaction payments-1 of producer")).to_be_visible()
            expect(page.get_by_text("This group is waiting for an open transaction.")).to_be_visible(
                timeout=(40 + LIMIT_S) * 1000
            )
            tab.visit(address, "/topics/orders/messages?partition=0&offset=2")
            values = page.locator("tbody tr td:last-child")
            expect(values).to_have_text(["Pending cherry", "Aborted banana", "apple"])
            expect(page.get_by_text("Its transaction was aborted.")).to_be_visible()
            tab.check_page()
            with page.expect_response("**/tail?*"):
                page.get_by_text("Live tail").click()
            tx.send("orders", b"date")
        expect(values).to_have_text(["date", "cherry", "Aborted banana", "apple"])
        with suppress(KeyError), producer.transaction() as tx:
            tx.send("orders", b"elder").result()
            tab.visit(address, "/topics/orders/messages")
            # The markers have offsets, too.
            expect(page.locator(".list-status")).to_have_text("5 of 5 records")
            page.get_by_text("Live tail").click()
            expect(page.locator(".list-status")).to_contain_text("Waiting for a transaction")
            expect(values.first).to_have_text("Pending elder")
            raise KeyError
        expect(values.first).to_have_text("Aborted elder")
