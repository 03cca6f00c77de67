"""The offsets topic follows the node's settings and the available brokers. A node without metadata waits for it."""

from collections.abc import Callable, Iterable
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.coordinator_locator import CoordinatorLocator, TransactionCoordinatorLocator
from ottla.cluster.services.internal_topic_creation import InternalTopic
from ottla.cluster.services.startup_topic_creation import StartupTopicCreation
from ottla.kraft.metadata.effective_config import REQUIRED_SETTINGS, topic_resource
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata.replies import Reply, TopicsCreated
from ottla.kraft.metadata.requests import ControllerRequest
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC, DELAYS_TOPIC, OFFSETS_TOPIC
from ottla.simulator.loop import simulate
from tests.kraft.metadata.lab import Lab
from tests.support.callers import ANYBODY
from tests.support.dispatchers import NO_QUOTAS

STATIC = {"offsets.topic.num.partitions": "7", "offsets.topic.segment.bytes": "12345"}


class Controller:
    """A controller that answers at once. A third broker starts at request number `comes_at`."""

    def __init__(self, lab: Lab, comes_at: int) -> None:
        self._lab = lab
        self._left = comes_at

    async def call(self, request: ControllerRequest, _timeout_s: float) -> Reply:
        self._left -= 1
        if self._left == 0:
            self._lab.start(3)
        return self._lab.call(request, TopicsCreated)


class NobodyIsSuspected(LeaderLiveness):
    """Treats all leaders as alive."""

    def __init__(self) -> None:
        pass

    async def settled(
        self, leaders: Callable[[MetadataImage], Iterable[int]], limit_s: float = 0, *, ping: bool = True
    ) -> None:
        """Return at once: no leader is suspected."""


def made(lab: Lab, comes_at: int) -> tuple[int, int, str]:
    """Return the partition count, replication factor and segment size of the offsets topic that a group creates."""

    async def run() -> None:
        early = StartupTopicCreation(Controller(lab, comes_at), (1, 2, 3), lab)
        admin = AdminService(1, early, lab, {}, None, None, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock())
        with pytest.raises(CoordinatorNotAvailableError, match="being created"):
            await CoordinatorLocator(admin, lab, NobodyIsSuspected(), AllowAll()).coordinator(ANYBODY, "g")

    simulate(run())
    topic = lab.image.topics_by_name[OFFSETS_TOPIC]
    (resource,) = (each for each in lab.image.configs if each.name == OFFSETS_TOPIC)
    segment = lab.image.configs[resource]["segment.bytes"]
    return len(topic.partitions), len(topic.partitions[0].replicas), segment


def test_the_bootstrap_nodes_file_configures_the_offsets_topic() -> None:
    """The file's settings for partitions, replicas and segments were silently ignored."""
    assert made(Lab(3, static=STATIC), comes_at=0) == (7, 3, "12345")


@pytest.mark.parametrize(
    ("topic", "default"), [(OFFSETS_TOPIC, 1 << 20), (DELAYS_TOPIC, 100 << 20), (AUDIT_TOPIC, 100 << 20)]
)
def test_only_the_offsets_topic_has_small_segments_by_default(topic: str, default: int) -> None:
    for lab, size in ((Lab(3), default), (Lab(3, static=STATIC), 12345)):
        early = StartupTopicCreation(Controller(lab, 0), (1, 2, 3), lab)
        admin = AdminService(1, early, lab, {}, None, None, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock())
        simulate(InternalTopic(admin, topic, configs=REQUIRED_SETTINGS[topic]).create())
        assert lab.image.config(topic_resource(topic))["segment.bytes"] == str(size)


@pytest.mark.parametrize(("static", "expected"), [({}, "600000"), ({"log.cleaner.delete.retention.ms": "5"}, None)])
def test_the_offsets_topic_keeps_markers_only_briefly_by_default(static: dict[str, str], expected: str | None) -> None:
    lab = Lab(3, static=static)
    early = StartupTopicCreation(Controller(lab, 0), (1, 2, 3), lab)
    admin = AdminService(1, early, lab, static, None, None, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock())
    simulate(InternalTopic(admin, OFFSETS_TOPIC).create())
    assert lab.image.config(topic_resource(OFFSETS_TOPIC)).get("delete.retention.ms") == expected


def test_a_group_that_comes_before_the_brokers_waits_for_them() -> None:
    """Without the wait, the offsets topic had a single replica forever."""
    assert made(Lab(2, static=STATIC), comes_at=5) == (7, 3, "12345")


def test_the_offsets_topic_has_one_replica_per_host() -> None:
    assert made(Lab(4, static=STATIC, hosts="aabb"), comes_at=0) == (7, 2, "12345")


def test_a_broker_that_never_comes_stops_no_group() -> None:
    assert made(Lab(2, static=STATIC), comes_at=0) == (7, 2, "12345")


async def test_a_node_without_metadata_waits_for_it_before_it_looks_for_a_coordinator() -> None:
    admin = Mock(image=EMPTY_IMAGE, catch_up=AsyncMock(return_value=False))
    locator = TransactionCoordinatorLocator(admin, admin, Mock())
    with pytest.raises(CoordinatorNotAvailableError, match="cannot reach a controller"):
        await locator.coordinator("shop")
