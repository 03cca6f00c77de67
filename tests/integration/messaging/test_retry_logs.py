"""Each group gets a retry log, and a client learns if its group cannot use one."""

from typing import Any

import grpc
import pytest

import ottla
from ottla.cluster.messaging.consumers.group_topics import GroupTopics
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.retries import topic_names
from ottla.test_cluster.cluster import Cluster
from tests.integration.messaging.grpc_consumer import Stream
from tests.support.pulling import publish, pull, texts
from tests.support.timeouts import LIMIT_S


def test_groups_whose_retry_logs_differ_only_in_dot_and_underscore(
    ottla_cluster: Cluster, listeners: list[Any]
) -> None:
    shop, sales = "similar", ottla_cluster.topic()
    with ottla.sync.Admin(ottla_cluster.grpc) as admin:
        admin.create_topic(f"eu.{sales}", partitions=1)
        for group, topic in ((shop, f"eu.{sales}"), (f"{shop}_eu", sales)):
            publish(listeners[0], topic, "a")
            assert texts(pull(listeners[0], group, topic)) == ["0"]
        assert {f"{shop}.eu.{sales}.retry-log", f"{shop}_eu.{sales}.retry-log"} <= {it.name for it in admin.topics()}


def pull_error(listener: Any, group: str, topic: str) -> str:
    """Return the error that ends the empty answers while a group joins."""
    for _ in range(int(LIMIT_S * 10)):
        try:
            assert not pull(listener, group, topic, max_wait_ms=100)
        except grpc.RpcError as error:
            return str(error.details())
    return ""


def test_a_retry_log_that_cannot_be_created_is_an_error_until_it_can(
    ottla_cluster: Cluster, listeners: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise PolicyViolationError("too many partitions")

    topic, group, streaming = ottla_cluster.topic(partitions=1), ottla_cluster.group(), ottla_cluster.group()
    publish(listeners[0], topic, "a")
    with monkeypatch.context() as patch:
        patch.setattr(GroupTopics, "_create_topic", refuse)
        assert pull_error(listeners[0], group, topic) == f"group {group} cannot read {topic}-0: too many partitions"
        assert f"group {streaming} cannot read" in str(Stream(listeners[1], streaming, [topic]).end())
    assert texts(pull(listeners[2], group)) == ["0"]
    assert not pull(listeners[2], group, max_wait_ms=100)


def test_a_retry_log_of_a_newer_release_is_an_error(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    with ottla.sync.Admin(ottla_cluster.grpc) as admin, ottla.sync.Producer(ottla_cluster.grpc) as producer:
        admin.create_topic(topic_names.retry_log(group, topic), partitions=1)
        producer.send(topic_names.retry_log(group, topic), b"", headers=[("ottla-retry-version", b"99")])
    assert "version 99" in pull_error(listeners[0], group, topic)
