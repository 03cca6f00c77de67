"""Which node's metadata wins."""

import asyncio
import itertools
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, cast

import grpc
import grpc.aio
import pytest

from ottla.client.cluster_view import DEFAULT_BOOTSTRAP, METADATA_LAG_S, ClusterView
from ottla.cluster.limits.request_bounds import ENTRIES_MAX, check_entries
from ottla.v1 import admin_pb2 as pb


def asked(*stale: bool) -> tuple[int, int]:
    """Ask one node per `stale` flag, in turn. Returns whose response is used, and how many nodes were asked."""

    async def ask() -> tuple[int, int]:
        view = ClusterView([f"127.0.0.1:{port}" for port in range(1, len(stale) + 1)])
        answers: Iterator[tuple[int, bool]] = iter(enumerate(stale))
        count = 0

        async def answer(_stub: object, _timeout_s: float) -> pb.GetMetadataResponse:
            nonlocal count
            count += 1
            node_id, is_stale = next(answers)
            return pb.GetMetadataResponse(controller_id=node_id, stale=is_stale)

        reply = await view.call(answer)
        await view.close()
        return reply.controller_id, count

    return asyncio.run(ask())


def test_the_next_node_is_asked_when_one_is_cut_off() -> None:
    """An isolated node would report itself as the leader for as long as it is cut off."""
    assert asked(False, False) == (0, 1)
    assert asked(True, False, False) == (1, 2)


def test_stale_metadata_is_used_when_all_nodes_are_cut_off() -> None:
    assert asked(True, True) == (0, 2)


async def test_the_next_node_is_asked_when_one_shuts_down_during_the_call() -> None:
    view, calls = ClusterView(["127.0.0.1:1", "127.0.0.1:2"]), itertools.count()

    async def answer(_stub: object, _timeout_s: float) -> pb.GetMetadataResponse:
        if next(calls) == 0:
            raise grpc.aio.AioRpcError(grpc.StatusCode.CANCELLED, grpc.aio.Metadata(), grpc.aio.Metadata())
        return pb.GetMetadataResponse(controller_id=2)

    assert (await view.call(answer)).controller_id == 2
    await view.close()


def met(bootstrap: str | None) -> list[str]:
    """Return the addresses that a view tries after it has received metadata of a cluster at 127.0.0.1:9090."""
    view = ClusterView(bootstrap)
    view._apply_metadata(pb.GetMetadataResponse(brokers=[pb.Broker(node_id=1, host="127.0.0.1", port=9090)]))
    return view.known_addresses


async def test_the_default_is_the_first_local_cluster_that_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """The view then stays with that cluster, because the other default addresses may belong to another one."""
    monkeypatch.delenv("OTTLA_BOOTSTRAP", raising=False)
    assert ClusterView(None).known_addresses == DEFAULT_BOOTSTRAP.split(",")
    assert met(None) == met(DEFAULT_BOOTSTRAP) == ["127.0.0.1:9090"]
    monkeypatch.setenv("OTTLA_BOOTSTRAP", "a:1,b:2")
    assert ClusterView(None).known_addresses == ["a:1", "b:2"]
    assert met(None) == ["127.0.0.1:9090", "a:1", "b:2"]


def test_metadata_requests_for_many_topics_stay_within_the_node_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """The rejected request used to stop the producer, which lost all its undelivered records."""

    async def metadata(request: pb.GetMetadataRequest, timeout: float) -> pb.GetMetadataResponse:
        assert timeout > 0
        check_entries(request)
        return pb.GetMetadataResponse(topics=[pb.Topic(name=each) for each in request.topics])

    async def ask(_view: ClusterView, attempt: Any) -> pb.GetMetadataResponse:
        return cast("pb.GetMetadataResponse", await attempt(SimpleNamespace(GetMetadata=metadata), 1.0))

    async def run() -> None:
        view = ClusterView(["127.0.0.1:1"])
        names = [f"t{number}" for number in range(ENTRIES_MAX + 1)]
        await view.refresh(names)
        assert view.topics.keys() == set(names)

    monkeypatch.setattr(ClusterView, "call", ask)
    asyncio.run(run())


@pytest.mark.virtual_time
async def test_a_node_that_is_behind_does_not_bring_back_a_former_topic_id() -> None:
    view = ClusterView("127.0.0.1:1")

    def hear(topic_id: str, offset: int, *, stale: bool = False) -> str:
        topics = [pb.Topic(name="t", topic_id=topic_id)]
        view._apply_metadata(pb.GetMetadataResponse(topics=topics, metadata_offset=offset, stale=stale))
        return view.topic_id("t")

    assert [hear("old", 10), hear("new", 20), hear("old", 15)] == ["old", "new", "new"]
    await asyncio.sleep(METADATA_LAG_S + 1)
    assert hear("old", 15, stale=True) == "new"
    assert hear("of a new cluster", 5) == "of a new cluster"
