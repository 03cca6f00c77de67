"""Nodes of an imaginary next release use new formats only when the metadata level or the connection allows it."""

import asyncio
from collections import defaultdict

import msgspec
import pytest

from ottla.cluster.node.broker import Broker
from ottla.cluster.peers import network, raft_links
from ottla.cluster.peers.network import Greeting, check_greeting
from ottla.common import formats
from ottla.kraft.metadata import cluster_state, records
from ottla.kraft.metadata.errors import FeatureUpdateFailedError
from ottla.kraft.metadata.requests import UpdateMetadataLevel
from ottla.kraft.raft.messages import AnyMessage, encode
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from ottla.storage import checkpoint
from tests.simulation.brokers import create_topic
from tests.simulation.messages.delays import committed, create_delays_topic, publish_with_retries, request
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

OLD, NEW = records.LATEST_METADATA_LEVEL, records.LATEST_METADATA_LEVEL + 1
BY_LEVEL = (
    *(formats.LOG_CHECKPOINT, formats.HIGH_WATERMARKS),
    *(formats.APPLIED_METADATA, formats.REPLICATION, formats.DELAYED_RECORD),
)
LIMIT_S = 60.0


class MixedCluster(SimCluster):
    """A cluster whose nodes register with the level of the old or the new release."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.upgraded: set[int] = set()
        self.sent: list[str] = []
        self.on_opened.add(self._choose_release)

    def _choose_release(self, broker: Broker) -> None:
        level = NEW if broker.node_id in self.upgraded else OLD
        registration = msgspec.structs.replace(broker.incarnation.registration(), max_metadata_level=level)
        broker.incarnation.registration = lambda: registration

    async def roll(self, node_ids: list[int], *, upgrades: bool) -> None:
        """Restart nodes with a release, and publish a delayed record after each."""
        for node_id in node_ids:
            await self.node(node_id).leave(LIMIT_S)
            (self.upgraded.add if upgrades else self.upgraded.discard)(node_id)
            await self.start(node_id)
            self.sent.append(f"a/{len(self.sent)}")
            await publish_with_retries(self, "a", request(self.sent[-1], self.sent[-1], delay_ms=3000))

    async def raise_level(self) -> None:
        """Ask for the new level."""
        await self.brokers()[0].admin.change(ANYBODY, UpdateMetadataLevel(level=NEW), LIMIT_S)


@pytest.mark.parametrize("seed", seeds(10))
def test_new_formats_appear_only_after_the_level_is_raised(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    versions, version_at = defaultdict[str, set[int]](set), formats.Format.version_at

    def observed(self: formats.Format, level: int) -> int:
        versions[self.name].add(version_at(self, level))
        return version_at(self, level)

    monkeypatch.setattr(formats.Format, "version_at", observed)
    for module in (records, cluster_state):
        monkeypatch.setattr(module, "LATEST_METADATA_LEVEL", NEW)
    for kind in BY_LEVEL:
        monkeypatch.setattr(kind, "levels", (1, NEW))

    async def run() -> None:
        cluster = MixedCluster(seed)
        cluster.start_all()
        await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
        await create_delays_topic(cluster)
        await cluster.roll([1, 2], upgrades=True)
        with pytest.raises(FeatureUpdateFailedError, match=r"brokers \[3\]"):
            await cluster.raise_level()
        await cluster.roll([2, 1], upgrades=False)
        await cluster.roll([3, 1, 2], upgrades=True)
        assert versions == {kind.name: {1} for kind in BY_LEVEL}

        await cluster.raise_level()
        await cluster.roll([1, 2, 3], upgrades=True)
        await until(lambda: len(committed(cluster)) == len(cluster.sent), LIMIT_S, "all delayed records")
        assert [record.value for record in committed(cluster)] == cluster.sent
        assert versions == {kind.name: {1, 2} for kind in BY_LEVEL}

        await cluster.node(1).leave()
        stored = checkpoint.read(cluster.node(1).disk, "t-0/log.checkpoint")
        assert stored[0] == 2
        for kind in BY_LEVEL:
            kind.levels = (1,)
        cluster.node(1).start()
        await until(lambda: not cluster.node(1).alive, LIMIT_S, "the end of the old release")
        assert "high watermark file version 2, which this release" in cluster.node(1).take_outcome()
        await cluster.stop()

    simulate(run())


@pytest.mark.parametrize("receiver", [1, 2, 3])
def test_raft_uses_the_newest_version_that_both_ends_know(receiver: int, monkeypatch: pytest.MonkeyPatch) -> None:
    used: list[int] = []

    def observed(message: AnyMessage, protocol: int) -> bytes:
        used.append(protocol)
        return encode(message)

    monkeypatch.setattr(raft_links, "encode", observed)
    monkeypatch.setattr(network, "PROTOCOLS", (1, 2))
    monkeypatch.setattr("ottla.cluster.node.peer_service.protocol_frame", lambda: bytes((receiver,)))

    async def run() -> None:
        cluster = SimCluster(1)
        await cluster.found()
        await asyncio.sleep(5)
        await cluster.stop()

    simulate(run())
    assert max(used) == used[-1] == min(receiver, 2)


def test_a_node_without_a_common_protocol_is_refused() -> None:
    assert check_greeting(Greeting(2, 1, "", protocols=(1, 9)), 1, "") is None
    assert "peer protocol versions 8 to 9" in (check_greeting(Greeting(2, 1, "", protocols=(8, 9)), 1, "") or "")
