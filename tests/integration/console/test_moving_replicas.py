"""The pages, the commands and the alert's metric agree on which replicas are out of sync during a reassignment."""

import re
import subprocess
import sys

import pytest
from playwright.sync_api import expect

from ottla.sync import Admin, Producer
from ottla.v1 import admin_pb2
from tests.support.three_nodes import ottla
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]


def test_a_new_replica_is_not_out_of_sync_and_hides_none_that_is(cluster, tab):
    page, address = tab.page, cluster.node(1).http
    throttled = {"min.insync.replicas": "1", "follower.replication.throttled.replicas": "0:3"}
    with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        admin.create_topic("grown", assignments=[[1, 2]], configs=throttled)
        brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
        admin.alter_configs(brokers, set_={"follower.replication.throttled.rate": "1024"})
        for _ in range(10):
            producer.send_and_wait("grown", b"x" * 500_000)
        admin.reassign("grown", 0, [1, 2, 3])
    tab.visit(address, "/brokers")
    expect(page.get_by_role("table", name="Follower lag")).to_contain_text("behind")
    assert "out of sync" not in page.locator("main").inner_text()
    assert "healthy" in ottla(cluster, "cluster", "check", "--wait", "30s")
    assert ottla(cluster, "topics", "describe", "--under-replicated") == ""
    like_kafka = f"kafka-topics --bootstrap-server {cluster.node(1).kafka} --describe --under-replicated-partitions"
    assert subprocess.check_output([sys.executable, "-m", "ottla", *like_kafka.split()], timeout=LIMIT_S) == b""
    assert "\nottla_cluster_under_replicated_partitions 0\n" in page.request.get(f"http://{address}/metrics").text()
    tab.visit(address, "/topics")
    row = page.get_by_role("row", name=re.compile("^grown"))
    expect(row).to_contain_text("1 moving")
    tab.expects_failed_requests = True
    cluster.stop(2)
    expect(row).to_contain_text("1 under-replicated")
    cluster.start(2)
