"""Where replicas are added and removed, and when that is advised."""

import pytest

from ottla.cli.advice import growth_advice
from ottla.client.maintenance.replica_placement import PlacedPartition, TooFewBrokersError
from ottla.client.maintenance.replication_factor import moves_to_factor

NO_RACKS = {1: "", 2: "", 3: "", 4: ""}


def _moves(
    factor: int,
    held: list[PlacedPartition],
    racks: dict[int, str] = NO_RACKS,
    registered: tuple[int, ...] = (1, 2, 3, 4),
) -> list[list[int]]:
    found = moves_to_factor(factor, held, racks, registered, held)
    return [found.get((each.topic, each.partition), []) for each in held]


def test_a_grown_cluster_keeps_its_leaders_and_spreads_new_replicas() -> None:
    held = [PlacedPartition("t", number, [1]) for number in range(6)]
    found = _moves(3, held)
    assert all(each[0] == 1 and len(set(each)) == 3 for each in found)
    others = [broker for each in found for broker in each[1:]]
    assert {broker: others.count(broker) for broker in (2, 3, 4)} == {2: 4, 3: 4, 4: 4}


def test_a_partition_with_enough_replicas_stays_even_if_one_is_dead() -> None:
    assert _moves(3, [PlacedPartition("t", 0, [1, 2, 3])], {1: "", 2: "", 4: ""}) == [[]]


def test_an_unregistered_broker_is_replaced() -> None:
    racks = {1: "", 2: "", 4: ""}
    assert _moves(3, [PlacedPartition("t", 0, [3, 1, 2])], racks, (1, 2, 4)) == [[1, 2, 4]]


def test_another_rack_is_preferred_to_an_empty_broker() -> None:
    racks = {1: "x", 2: "x", 3: "y"}
    held = [PlacedPartition("t", 0, [1]), PlacedPartition("u", 0, [3, 1]), PlacedPartition("u", 1, [3, 1])]
    assert _moves(2, held, racks) == [[1, 3], [], []]


def test_the_preferred_leader_stays_and_the_fullest_broker_gives_up() -> None:
    held = [PlacedPartition("t", 0, [1, 2, 3]), PlacedPartition("u", 0, [2, 1])]
    assert _moves(2, held) == [[1, 3], []]


def test_one_of_two_replicas_in_a_rack_is_removed() -> None:
    racks = {1: "x", 2: "x", 3: "y"}
    held = [PlacedPartition("t", 0, [1, 2, 3]), PlacedPartition("u", 0, [3, 1])]
    assert _moves(2, held, racks) == [[1, 3], []]


def test_dead_replicas_are_removed_first_even_the_preferred_leader() -> None:
    assert _moves(2, [PlacedPartition("t", 0, [1, 2, 3])], {2: "", 3: ""}) == [[2, 3]]


def test_the_error_for_too_few_live_brokers_has_their_count() -> None:
    with pytest.raises(TooFewBrokersError, match="t-0 cannot have 3 replicas: 2 brokers are alive"):
        _moves(3, [PlacedPartition("t", 0, [1])], {1: "", 2: ""})


@pytest.mark.parametrize(
    ("alive", "factor", "replicas", "commands"),
    [
        (1, 1, [1], []),
        (2, 1, [1], []),
        (3, 1, [1, 1], ["configs --set default.replication.factor=3", "--replication-factor 3"]),
        (3, 1, [3], ["configs --set default.replication.factor=3"]),
        (3, 3, [1, 3], ["fewer than 3 replicas: 1. Run `ottla topics reassign --replication-factor 3"]),
        (2, 3, [1], []),
        (3, 3, [3, 4], []),
        (3, 2, [1], ["--replication-factor 2"]),
    ],
)
def test_growth_is_advised_when_it_is_possible_and_missing(
    alive: int, factor: int, replicas: list[int], commands: list[str]
) -> None:
    advice = growth_advice(alive, {"default.replication.factor": str(factor)}, replicas)
    assert len(advice) == len(commands), advice
    assert all(command in said for command, said in zip(commands, advice, strict=True))
