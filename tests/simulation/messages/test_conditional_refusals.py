"""PublishConditional refuses a topic whose keys may have moved, and tells programs which record conflicts."""

import asyncio
import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from unittest.mock import patch

import grpc.aio
import pytest
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from ottla.cluster.listeners.http.connect_errors import refused
from ottla.cluster.messaging.conditional.conditional_leader import KeyConflictError
from ottla.cluster.services.metadata_view import MetadataView
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.image import MetadataImage
from ottla.records.key_partition import partition_for_key
from ottla.simulator.cluster import until
from ottla.storage.producers.request_ids import RequestTable
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import ANY_NODE, LEADER, OTHER, Cluster, running
from tests.simulation.messages.readers import stub_of
from tests.simulation.messages.test_conditional import book, cursor_of, replica

pytestmark = pytest.mark.virtual_time

GROWN = f"INVALID_ARGUMENT: {TOPIC} has gained partitions"


def key_in(*partitions: int) -> str:
    """Return a key that belongs to these partitions of a topic with 2, 3 and more partitions."""
    return next(
        key
        for key in map(str, count())
        if all(partition_for_key(key.encode(), total) == each for total, each in enumerate(partitions, 2))
    )


MOVES, STAYS = key_in(0, 1, 2), key_in(0, 0, 0)


async def grow(cluster: Cluster, total: int) -> None:
    await cluster.admin.create_partitions(TOPIC, total, move_keys=True)
    for node in cluster.nodes:
        await cluster.broker(node.node_id).admin.catch_up()


@contextmanager
def lagging(cluster: Cluster, node: int, image: MetadataImage) -> Iterator[None]:
    """Let the services of one node see an earlier image."""
    view = cluster.broker(node).admin
    current = vars(MetadataView)["image"].fget
    with patch.object(MetadataView, "image", property(lambda self: image if self is view else current(self))):
        yield


@ANY_NODE
async def test_after_growth_only_repeats_and_requests_with_a_partition_succeed(node: int) -> None:
    async with running() as cluster:
        cursor, keys = await cursor_of(cluster), (MOVES, STAYS)
        assert await book(cluster, cursor, "anna", *keys, partition=None) == "offset 0"
        for total in (3, 4):
            await grow(cluster, total)
            assert await book(cluster, cursor, "anna", *keys, node=node, partition=None) == "offset 0"
            with patch.object(RequestTable, "get", return_value=None):
                assert await book(cluster, cursor, "anna", *keys, node=node, partition=None) == "offset 0"
        fresh = await cursor_of(cluster)
        for refusal in (
            book(cluster, fresh, "ben", MOVES, node=node, partition=None),
            book(cluster, fresh, "ben", STAYS, node=node, partition=None),
            book(cluster, fresh, "ben", STAYS, key_in(1), node=node, partition=None),
            book(cluster, await cursor_of(cluster, partitions=[2]), "ben", MOVES, node=node, partition=None),
        ):
            assert (await refusal).startswith(GROWN)
        assert await book(cluster, fresh, "ben", MOVES, node=node) == "offset 2"


async def test_the_leader_refuses_for_a_node_that_has_missed_the_growth() -> None:
    async with running() as cluster:
        cursor, image = await cursor_of(cluster), cluster.broker(OTHER).admin.image
        await grow(cluster, 3)
        with lagging(cluster, OTHER, image):
            assert (await book(cluster, cursor, "anna", MOVES, partition=None)).startswith(GROWN)


async def test_a_leader_that_has_missed_the_growth_does_not_append() -> None:
    async with running() as cluster, asyncio.TaskGroup() as tasks:
        cursor, image = await cursor_of(cluster), cluster.broker(LEADER).admin.image
        await grow(cluster, 3)
        log = replica(cluster).log
        with (
            lagging(cluster, LEADER, image),
            patch.object(type(log), "duplicate_of", autospec=True, side_effect=type(log).duplicate_of) as attempts,
        ):
            status = tasks.create_task(book(cluster, cursor, "anna", MOVES, partition=None))
            await until(lambda: attempts.call_count > 0, 1, "an attempt")
        await status
        assert (await book(cluster, cursor, "anna", MOVES, partition=None)).startswith(GROWN)
        assert log.log_end_offset == 0


@pytest.mark.parametrize("node", [LEADER, OTHER])
@pytest.mark.parametrize(
    ("key", "text"),
    [(b"12A", {"key_text": "12A"}), (b"\xff\0", {}), (b"k" * 20_000, {})],
    ids=["text", "binary", "long"],
)
async def test_aborted_has_the_key_and_the_offset(node: int, key: bytes, text: dict[str, str]) -> None:
    async with running() as cluster:
        cursor = await cursor_of(cluster)
        await cluster.publish("no key")
        await cluster.publish("conflict", key=key)
        publish = pb.PublishRequest(topic=TOPIC, partition=0, request_id="anna", records=[Record(key=key)])
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await stub_of(cluster, node).PublishConditional(
                pb.PublishConditionalRequest(publish=publish, cursor=cursor)
            )
        status, info = Status.FromString(caught.value.trailing_metadata()["grpc-status-details-bin"]), ErrorInfo()
        status.details[0].Unpack(info)
        assert info.reason == "KEY_CONFLICT"
        assert dict(info.metadata) == {
            "offset": "1",
            "key": b64encode(key[:256]).decode(),
            "key_size": str(len(key)),
            **text,
        }


def test_http_has_the_metadata_of_an_error() -> None:
    error = KeyConflictError("written")
    error.metadata = (("offset", "1"),)
    body = json.loads(b"".join(refused(Refusal.of(error).to_error()).body))
    assert body["details"][0]["debug"]["metadata"] == {"offset": "1"}
