"""Sets and removes the replication throttles of `ottla kafka-reassign-partitions` (KIP-73)."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from ottla.cli.terminal import echo

if TYPE_CHECKING:
    from ottla.client.admin import Admin
    from ottla.v1.admin_pb2 import ConfigResource

SIDES = ("leader", "follower")
RATES = [f"{side}.replication.throttled.rate" for side in SIDES]
REPLICAS = [f"{side}.replication.throttled.replicas" for side in SIDES]
Replicas = Mapping[tuple[str, int], Sequence[int]]


async def throttle(admin: "Admin", now: Replicas, moves: Replicas, rate: int) -> None:
    """Limit moves to `rate` bytes per second on each broker that has or will get a replica."""
    for topic in sorted({topic for topic, _ in moves}):
        wanted = {number: ids for (name, number), ids in moves.items() if name == topic}
        have = {number: now.get((topic, number), ()) for number in wanted}
        get = {number: set(ids) - set(have[number]) for number, ids in wanted.items()}
        values = dict(zip(REPLICAS, (_listed(have), _listed(get)), strict=True))
        await admin.alter_topic_configs(topic, set_=values)
    brokers = {each for where, ids in moves.items() for each in (*ids, *now.get(where, ()))}
    for broker in sorted(brokers):
        await admin.alter_configs(_broker(broker), set_=dict.fromkeys(RATES, str(rate)))
    echo(f"The inter-broker throttle limit was set to {rate} B/s")


async def unthrottle(admin: "Admin", topics: Iterable[str]) -> None:
    """Remove the throttles of these topics and of all brokers."""
    brokers = [each.node_id for each in (await admin.describe_cluster()).brokers]
    echo(f"\nClearing broker-level throttles on {_named('broker', brokers)}")
    for broker in brokers:
        await admin.alter_configs(_broker(broker), unset=RATES)
    names = sorted(topics)
    echo(f"Clearing topic-level throttles on {_named('topic', names)}")
    for topic in names:
        await admin.alter_topic_configs(topic, unset=REPLICAS)


def _broker(node_id: int) -> "ConfigResource":
    from ottla.v1 import admin_pb2

    return admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER, name=str(node_id))


def _listed(replicas: Mapping[int, Iterable[int]]) -> str:
    return ",".join(f"{number}:{broker}" for number, ids in sorted(replicas.items()) for broker in sorted(ids))


def _named(what: str, names: Collection[object]) -> str:
    return f"{what}{'' if len(names) == 1 else 's'} {','.join(map(str, names))}"
