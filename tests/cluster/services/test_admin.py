"""Requests that a newly started node must not answer, and unique ids."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.producer_ids import ProducerIdManager
from ottla.kraft.metadata.effective_config import broker_value
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.group_config import SESSION
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.replies import ProducerIdBlock, Reply
from ottla.kraft.metadata.requests import AllocateProducerIds
from ottla.kraft.metadata_cache import MetadataCache
from tests.support.callers import ANYBODY
from tests.support.dispatchers import NO_QUOTAS

COUNT = 3


class Controller:
    """Allocates blocks of `COUNT` producer ids, after a delay."""

    def __init__(self) -> None:
        self.blocks = 0

    async def call(self, request: object, _timeout_s: float) -> Reply:
        assert request == AllocateProducerIds(node_id=1, broker_epoch=5)
        first_id = self.blocks * COUNT
        self.blocks += 1
        await asyncio.sleep(0.01)
        return ProducerIdBlock(first_id=first_id, count=COUNT)


def test_a_starting_node_does_not_report_topics_as_missing() -> None:
    """I9: "no such topic" from an empty image makes clients give up."""
    follower = SimpleNamespace(is_following=False)
    admin = AdminService(
        1, None, MetadataCache(), {}, follower, None, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock()
    )
    with pytest.raises(NotCaughtUpError) as raised:
        admin.current_image()
    assert raised.value.retriable
    follower.is_following = True
    assert admin.current_image() is EMPTY_IMAGE


def test_config_resources_are_listed_by_name_and_unnamed_ones_are_rejected() -> None:
    """A group or a metrics subscription exists as a config resource as long as it has a setting."""
    kinds = (ResourceType.GROUP, ResourceType.CLIENT_METRICS, ResourceType.TOPIC)
    image = MetadataImage(
        configs={
            ConfigResource(ResourceType.GROUP, "b"): {SESSION: "50000"},
            ConfigResource(ResourceType.CLIENT_METRICS, "m"): {"metrics": "x."},
            ConfigResource(ResourceType.GROUP, "a"): {SESSION: "50001"},
        }
    )
    begun: Any = SimpleNamespace(is_following=True)
    nothing: Any = None
    admin = AdminService(
        1, nothing, MetadataCache(image), {}, begun, nothing, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock()
    )
    assert [admin.config_resources(kind) for kind in kinds] == [["a", "b"], ["m"], []]
    values = {each.key: each.value for each in admin.configs(ANYBODY, ConfigResource(ResourceType.GROUP, "a"))}
    assert values[SESSION] == "50001"
    for kind in kinds[:2]:
        with pytest.raises(InvalidRequestError, match="needs a name"):
            admin.configs(ANYBODY, ConfigResource(kind, ""))


@pytest.mark.virtual_time
async def test_concurrent_requests_get_unique_producer_ids() -> None:
    """G4: two producers with the same id would have their records treated as duplicates."""

    controller = Controller()
    me: Any = SimpleNamespace(node_id=1, broker_epoch=5)
    ids = ProducerIdManager(controller, me)
    async with asyncio.TaskGroup() as tasks:
        requesting = tasks.create_task(ids.request_blocks())
        given = await asyncio.gather(*(ids.next(None) for _ in range(4)))
        given += [await ids.next(None) for _ in range(20)]
        requesting.cancel()
    assert len(set(given)) == len(given)
    assert max(given) < controller.blocks * COUNT


def test_a_config_file_applies_to_its_own_node() -> None:
    """`auto.create.topics.enable=false` in a config file was silently ignored."""
    key = "auto.create.topics.enable"
    for static, wanted in (({}, True), ({key: "false"}, False)):
        parts: Any = (1, None, MetadataCache(), static, None, None)
        admin = AdminService(*parts, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock())
        assert broker_value(admin.own_settings_layers(), key) is wanted
