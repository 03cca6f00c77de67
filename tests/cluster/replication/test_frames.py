"""The partition limit of a replication frame."""

import pytest

from ottla.cluster.replication import frames, leader_session, replica_fetcher
from ottla.simulator.loop import simulate
from tests.cluster.replication.replicas import append, lead, replica
from tests.support.replica_pair import Pair


def test_a_frame_is_about_a_bounded_number_of_partitions(monkeypatch: pytest.MonkeyPatch) -> None:
    """A restarted broker subscribes to thousands of partitions at once, which must not block its leaders."""
    told: list[int] = []

    def from_follower(data: bytes) -> frames.FollowerFrame:
        frame = frames.decode_follower_frame(data)
        told.append(max(len(frame.subscribe), len(frame.acks)))
        return frame

    def from_leader(data: bytes) -> list[frames.PartitionDataIn]:
        news = frames.decode_leader_frame(data)
        told.append(len(news))
        return news

    async def run() -> None:
        leaders, followers = ([replica(node, index) for index in range(20)] for node in (1, 2))
        for leader, follower in zip(leaders, followers, strict=True):
            lead(leader, 1)
            append(leader, b"a")
            lead(follower, 1, node_id=2)
        pair = Pair(leaders, followers)
        await pair.run(pair.equal)

    monkeypatch.setattr(leader_session, "decode_follower_frame", from_follower)
    monkeypatch.setattr(replica_fetcher, "decode_leader_frame", from_leader)
    for module in (leader_session, replica_fetcher):
        monkeypatch.setattr(module, "PARTITIONS_MAX", 3)
    simulate(run())
    assert max(told) == 3
