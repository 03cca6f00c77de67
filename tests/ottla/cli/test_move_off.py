"""Placing the replicas of a departing broker."""

import asyncio
from collections.abc import Collection
from typing import Any, cast

import pytest

from ottla.client.maintenance.move_off import moves_off
from ottla.client.maintenance.reassignment_plan import NoSuchBrokerError, plan_moves
from ottla.client.maintenance.replica_placement import PlacedPartition, TooFewBrokersError
from ottla.v1 import admin_pb2 as pb

NO_RACKS = {1: "", 2: "", 3: "", 4: ""}


def _moves(
    leaving: int,
    held: list[PlacedPartition],
    racks: dict[int, str] = NO_RACKS,
    registered: Collection[int] = range(1, 9),
) -> dict[tuple[str, int], list[int]]:
    return moves_off([leaving], held, racks, registered, held)


def test_the_replacement_takes_the_same_place_so_that_leaderships_stay_spread() -> None:
    assert _moves(1, [PlacedPartition("a", 0, [1, 2, 3]), PlacedPartition("a", 1, [2, 1, 3])]) == {
        ("a", 0): [4, 2, 3],
        ("a", 1): [2, 4, 3],
    }


def test_no_replica_moves_to_another_broker_that_leaves() -> None:
    held = [PlacedPartition("a", 0, [1, 2]), PlacedPartition("b", 0, [1]), PlacedPartition("c", 0, [3, 4])]
    assert moves_off([1, 2], held, NO_RACKS, NO_RACKS, held) == {("a", 0): [3, 4], ("b", 0): [3]}


def test_partitions_without_the_broker_stay() -> None:
    assert _moves(1, [PlacedPartition("a", 0, [2, 3])]) == {}


def test_the_emptiest_brokers_take_it_in_turns() -> None:
    held = [PlacedPartition("a", number, [1]) for number in range(4)] + [PlacedPartition("b", 0, [2])]
    targets = [replicas[0] for replicas in _moves(1, held).values()]
    assert targets == [3, 4, 2, 3]


def test_a_rack_without_a_replica_is_preferred_to_an_empty_broker() -> None:
    racks = {1: "x", 2: "y", 3: "y", 4: "z"}
    held = [PlacedPartition("a", 0, [1, 2]), PlacedPartition("b", 0, [4]), PlacedPartition("b", 1, [4])]
    assert _moves(1, held, racks) == {("a", 0): [4, 2]}


def test_dead_brokers_take_nothing() -> None:
    assert _moves(1, [PlacedPartition("a", 0, [1])], {1: "", 3: ""}) == {("a", 0): [3]}


def test_a_missing_replacement_broker_is_reported() -> None:
    with pytest.raises(TooFewBrokersError, match=r"a-0 .*1,2,3,4.* node 1"):
        _moves(1, [PlacedPartition("a", 0, [1, 2, 3, 4])])


def test_others_that_were_unregistered_are_replaced_too() -> None:
    """An assignment that still named an unregistered broker was refused."""
    live = {1: "", 2: "", 3: ""}
    held = [PlacedPartition("a", 0, [4, 1, 5]), PlacedPartition("a", 1, [5, 1, 2])]
    assert _moves(4, held, live, registered=live) == {("a", 0): [3, 1, 2]}


def test_an_unregistered_broker_without_a_replacement_is_just_removed() -> None:
    live = {1: "", 2: ""}
    assert _moves(3, [PlacedPartition("a", 0, [3, 1, 2])], live, registered=live) == {("a", 0): [1, 2]}
    with pytest.raises(TooFewBrokersError, match="node 3"):
        _moves(3, [PlacedPartition("a", 0, [3])], {}, registered={})
    with pytest.raises(TooFewBrokersError, match="node 3"):
        _moves(3, [PlacedPartition("a", 0, [3, 1, 2])], live, registered=[1, 2, 3])


def test_an_unregistered_broker_can_be_named_until_its_last_replica_has_moved() -> None:
    """A user who has begun the moves repeats the command with `--wait`."""

    class Admin:
        async def describe_cluster(self) -> pb.DescribeClusterResponse:
            return pb.DescribeClusterResponse(brokers=[pb.Broker(node_id=1), pb.Broker(node_id=2)])

        async def topics(self) -> list[pb.Topic]:
            moving = pb.Partition(replicas=[1, 2, 5], adding_replicas=[2], removing_replicas=[5])
            return [pb.Topic(name="a", partitions=[moving])]

    admin = cast("Any", Admin())
    assert asyncio.run(plan_moves(admin, "", [5], None)) == {}
    with pytest.raises(NoSuchBrokerError, match="there is no node 6"):
        asyncio.run(plan_moves(admin, "", [6], None))
