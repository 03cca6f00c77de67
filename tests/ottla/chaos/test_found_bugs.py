"""Seeds with which the simulator has found bugs."""

import asyncio
from typing import Any

import pytest

from ottla.chaos.history import SendOp
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.scenario_files import load_scenario
from ottla.chaos.simulation import simulate_scenario
from ottla.chaos.targets.impairments import Impairment
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.client.admin import Admin
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError
from ottla.errors import ErrorCode
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.services import SimCall
from ottla.v1.groups_pb2 import FetchOffsetsRequest
from ottla.v1.groups_pb2_grpc import GroupServiceStub

pytestmark = pytest.mark.level("ci")


def test_files_that_are_deleted_on_one_node_do_not_delete_records_on_the_others() -> None:
    verdict = simulate_scenario(load_scenario("corruption", seed=35)).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("seed", [2, 32])
def test_a_leader_with_damaged_records_is_replaced(seed: int) -> None:
    verdict = simulate_scenario(load_scenario("corruption", seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("seed", [1050, 1085])
def test_a_founder_whose_metadata_log_was_cut_does_not_elect_itself(seed: int) -> None:
    verdict = simulate_scenario(load_scenario("corruption", seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation


HANGING_DISK = """
seconds = 32
node_config = {{ "replica.lag.time.max.ms" = "{lag_ms}" }}
workload = {{ partitions = 3, rate = 2, producers = ["grpc"], consumers = [], groups = [] }}
guarantees = {{ downtime_seconds = 14 }}
faults = [{{ kinds = ["hanging-disk"], roles = ["{role}"], seconds = 30, at = 1 }}]
"""


@pytest.mark.parametrize("lag_ms", [3000, 60_000])
@pytest.mark.parametrize("role", ["controller", "leader:1"])
def test_a_leader_whose_disk_hangs_is_replaced(role: str, lag_ms: int) -> None:
    """Seen in seed 10 of `checkpoints`. With the longer lag, no metadata is written while the disk hangs."""
    verdict = simulate_scenario(HANGING_DISK.format(role=role, lag_ms=lag_ms)).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.virtual_time
async def test_a_controller_whose_disk_hangs_is_replaced_although_it_has_no_records_to_sync() -> None:
    target = SimulatedTarget(ChaosScenario(), 10)
    cluster = target.cluster
    await cluster.found()
    (old,) = (each for each in cluster.brokers() if each.driver.node.leader_id == each.node_id)
    target.impair(0, [Impairment("slow-sync", old.node_id, 0, 3600)])
    # A restart of another node writes metadata.
    other = next(each for each in cluster.nodes if each.node_id != old.node_id)
    await other.kill()
    other.start()
    await until(lambda: old.driver.node.leader_id not in (None, old.node_id), 15, "a new controller")
    target.impair(0, [])
    await until(cluster.is_whole, 10, "the old controller to rejoin")
    await target.close()


@pytest.mark.virtual_time
async def test_a_node_that_stops_accepts_no_calls() -> None:
    """Reduced from seed 20 of `soak`. A bug of the simulator: a stream outlived its node and blocked a producer."""

    cluster = SimCluster(20, 3)
    await cluster.found()
    node = cluster.node(1)
    leaving, streams = asyncio.ensure_future(node.leave()), []
    while not leaving.done():
        streams.append(node.serve(SimCall("/ottla.v1.LogService/StreamProduce", None)))
        await asyncio.wait([leaving], timeout=0.001)
    assert all(each is None or each.done() for each in streams)
    await cluster.stop()


SLOW_PUBLISH = """
seconds = 90
workload = { partitions = 1, rate = 20, producers = ["publish"], consumers = [], groups = [] }
faults = [{ kinds = ["slow-disk"], roles = ["all"], amount = 2, seconds = 88, at = 1 }]
"""


def test_a_publish_client_with_a_long_queue_still_gets_acknowledgements(monkeypatch: pytest.MonkeyPatch) -> None:
    """Seen in seed 181743 of `make chaos`. A bug of the test's client: each call began just before its timeout."""
    # With few concurrent calls, a low rate makes the queue long.
    monkeypatch.setattr("ottla.chaos.clients.messaging.CALLS_MAX", 16)
    sends = simulate_scenario(SLOW_PUBLISH).history.of_type(SendOp)
    assert {each.status for each in sends if 70 < each.time < 85} == {"ok", "fail"}


@pytest.mark.virtual_time
async def test_a_replaced_coordinator_does_not_return_old_offsets() -> None:
    """Reduced from seed 14 of `random`. With a full disk, a node does not learn that its leaderships have moved."""

    target = SimulatedTarget(ChaosScenario(), 14)
    cluster = target.cluster
    await cluster.found()
    old = await target.admin.coordinator(1, "g")
    stub: Any = GroupServiceStub(ClusterView(target.grpc).channel(cluster.address(old)))
    request = FetchOffsetsRequest(group_id="g", all=True)
    await asyncio.sleep(2)
    assert not (await stub.FetchOffsets(request)).HasField("error")
    target.impair(0, [Impairment("full", old)])
    await until(lambda: sum(each.coordinators.has("g") for each in cluster.brokers()) == 2, 10, "two coordinators")
    assert (await stub.FetchOffsets(request)).error.code == ErrorCode.NOT_COORDINATOR
    await target.close()


@pytest.mark.virtual_time
async def test_a_voter_that_is_added_twice_gets_kafkas_error() -> None:
    """Reduced from seed 1050 of `random`, in which the first response is lost."""

    target = SimulatedTarget(ChaosScenario(), 1050)
    await target.cluster.found()
    await until(lambda: target.has_joined(2), 10, "node 2 to be a voter")
    with pytest.raises(BrokerError, match="DUPLICATE_VOTER"):
        await Admin(target.grpc).add_voter(2)
    await target.close()


@pytest.mark.virtual_time
async def test_a_controller_that_steps_down_in_its_term_waits_for_its_own_proposals() -> None:
    """Reduced from seed 1981 of `soak`. The controller ignored its own uncommitted entry, and all nodes crashed."""

    target = SimulatedTarget(ChaosScenario(), 1981)
    cluster = target.cluster
    await cluster.found()
    await asyncio.sleep(5)
    (broker,) = (each for each in cluster.brokers() if each.controller.active)
    controller, request = broker.controller, CreateTopics(topics=(NewTopic(name="t"),))
    others = [each.node_id for each in cluster.brokers() if each is not broker]
    target.impair(0, [Impairment("slow-sync", each, amount=0.3) for each in others])
    first = asyncio.ensure_future(controller.submit(request))
    await until(lambda: broker.driver.node.last_index > broker.image.offset, 1, "a proposal")
    # This is what a refused proposal does, for example during a transfer of the leadership.
    controller._pending = None
    controller._wake.set()
    await until(lambda: controller.active, 10, "the take-over")
    assert "t" in broker.image.topics_by_name
    await first
    await target.close()
