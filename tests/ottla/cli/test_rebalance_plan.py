"""Plans that spread replicas and leaders, and plans for nodes that share hosts."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.client.maintenance.move_off import moves_off
from ottla.client.maintenance.rebalance import moves_to_balance
from ottla.client.maintenance.replica_placement import PlacedPartition, TooFewBrokersError
from ottla.client.maintenance.replication_factor import moves_to_factor
from ottla.common.hosts import NO_HOSTS, Host, Hosts

NO_RACKS = dict.fromkeys(range(6), "")
THREE_HOSTS = Hosts(dict(enumerate("abcabc")))
labels = st.lists(st.sampled_from(["", "a", "b", "c"]), min_size=6, max_size=6).map(
    lambda names: dict(enumerate(names))
)
clusters = st.lists(
    st.tuples(st.sampled_from("tuv"), st.lists(st.integers(0, 4), min_size=1, max_size=3, unique=True)), max_size=30
).map(lambda rows: [PlacedPartition(topic, number, replicas) for number, (topic, replicas) in enumerate(rows)])


def balanced(partitions: list[PlacedPartition], racks: Mapping[int, str], hosts: Hosts) -> list[PlacedPartition]:
    moves = moves_to_balance(partitions, racks, hosts)
    return [old._replace(replicas=moves.get((old.topic, old.partition), old.replicas)) for old in partitions]


def gap(replicas: Iterable[int], brokers: Collection[int]) -> int:
    load = Counter(replicas)
    return max(load[broker] for broker in brokers) - min(load[broker] for broker in brokers)


@given(clusters, labels, labels)
def test_a_plan_is_safe_and_final(before: list[PlacedPartition], racks: dict[int, str], names: dict[int, str]) -> None:
    hosts = Hosts(names)
    after = balanced(before, racks, hosts)
    for (_, _, old), (_, _, new) in zip(before, after, strict=True):
        assert len(set(new)) == len(new) == len(old)
        assert hosts.count(new) == min(len(new), hosts.count(racks))
        assert hosts.surplus(old) or len({racks[broker] for broker in new}) >= len({racks[broker] for broker in old})
    assert moves_to_balance(after, racks, hosts) == {}


@given(clusters)
def test_each_topic_and_the_totals_become_even(before: list[PlacedPartition]) -> None:
    after = balanced(before, NO_RACKS, NO_HOSTS)
    for topics in ("t", "u", "v", "tuv"):
        assert gap((broker for topic, _, replicas in after if topic in topics for broker in replicas), NO_RACKS) <= 1


@given(st.integers(1, 5), st.integers(1, 4), st.integers(1, 3), st.booleans())
def test_grown_hosts_copy_only_the_share_of_the_new_nodes(
    nodes: int, rounds: int, factor: int, has_hosts: bool
) -> None:
    racks = dict.fromkeys(range(3 * nodes), "")
    hosts = Hosts({broker: "abc"[broker % 3] for broker in racks}) if has_hosts else NO_HOSTS
    before = [
        PlacedPartition("t", number, [(number + place) % 3 for place in range(factor)])
        for number in range(len(racks) * rounds)
    ]
    after = balanced(before, racks, hosts)
    assert gap((broker for partition in after for broker in partition.replicas), racks) == 0
    assert gap((partition.replicas[0] for partition in after), racks) == 0
    copies = sum(len(set(new.replicas) - set(old.replicas)) for old, new in zip(before, after, strict=True))
    assert copies == (len(racks) - 3) * rounds * factor


def test_the_leaders_of_a_small_topic_are_on_different_hosts() -> None:
    after = balanced([PlacedPartition("t", 0, [0, 1, 2]), PlacedPartition("t", 1, [3, 4, 5])], NO_RACKS, THREE_HOSTS)
    assert THREE_HOSTS.count(partition.replicas[0] for partition in after) == 2


class CountedHosts(Hosts):
    lookups = 0

    def of(self, node_id: int) -> Host:
        self.lookups += 1
        return super().of(node_id)


def test_the_work_for_many_small_topics_does_not_grow_quadratically() -> None:
    def lookups_per_topic(topics: int) -> float:
        hosts = CountedHosts(dict(enumerate("abc" * 4)))
        before = [
            PlacedPartition(f"t{topic}", number, [(number + place) % 3 for place in range(3)])
            for topic in range(topics)
            for number in range(6)
        ]
        moves_to_balance(before, dict.fromkeys(range(12), ""), hosts)
        return hosts.lookups / topics

    assert lookups_per_topic(301) < 3 * lookups_per_topic(31)


def test_the_other_plans_keep_replicas_on_different_hosts() -> None:
    spread, shared = [PlacedPartition("t", 0, [0, 1, 2])], [PlacedPartition("t", 0, [0, 3, 1])]
    assert moves_off([2], spread, NO_RACKS, NO_RACKS, spread, THREE_HOSTS) == {("t", 0): [0, 1, 5]}
    assert moves_to_factor(2, shared, NO_RACKS, NO_RACKS, shared, THREE_HOSTS) == {("t", 0): [0, 1]}
    with pytest.raises(TooFewBrokersError, match="never share a host"):
        moves_to_factor(4, spread, NO_RACKS, NO_RACKS, spread, THREE_HOSTS)
