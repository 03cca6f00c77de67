"""Sets and removes the replication throttles of moves (KIP-73)."""

from collections.abc import Iterable, Mapping, Sequence

from ottla.client.admin import Admin
from ottla.v1 import admin_pb2

SIDES = ("leader", "follower")
RATES = [f"{side}.replication.throttled.rate" for side in SIDES]
REPLICAS = [f"{side}.replication.throttled.replicas" for side in SIDES]
LIST_LENGTH_MAX = 2**15 - 1
"""The limit of a setting. Instead of a longer list, all replicas of the topic are throttled."""
Replicas = Mapping[tuple[str, int], Sequence[int]]


async def throttle(admin: Admin, current: Replicas, moves: Replicas, rate: int) -> None:
    """Limit moves to `rate` bytes per second on each broker that has or will get a replica."""
    for topic in sorted({topic for topic, _ in moves}):
        targets = {number: ids for (name, number), ids in moves.items() if name == topic}
        have = {number: current.get((topic, number), ()) for number in targets}
        get = {number: set(ids) - set(have[number]) for number, ids in targets.items()}
        values = dict(zip(REPLICAS, (_listed(have), _listed(get)), strict=True))
        await admin.alter_topic_configs(topic, set_=values)
    brokers = {broker for topic_partition, ids in moves.items() for broker in (*ids, *current.get(topic_partition, ()))}
    for broker in sorted(brokers):
        await admin.alter_configs(_broker(broker), set_=dict.fromkeys(RATES, str(rate)))


async def unthrottle(admin: Admin, topics: Iterable[str]) -> list[int]:
    """Remove the throttles of these topics and of all brokers. Returns the brokers."""
    brokers = [broker.node_id for broker in (await admin.describe_cluster()).brokers]
    for broker in brokers:
        await admin.alter_configs(_broker(broker), unset=RATES)
    for topic in topics:
        await admin.alter_topic_configs(topic, unset=REPLICAS)
    return brokers


def _broker(node_id: int) -> admin_pb2.ConfigResource:
    return admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER, name=str(node_id))


def _listed(replicas: Mapping[int, Iterable[int]]) -> str:
    listed = ",".join(f"{number}:{broker}" for number, ids in sorted(replicas.items()) for broker in sorted(ids))
    return listed if len(listed) <= LIST_LENGTH_MAX else "*"
