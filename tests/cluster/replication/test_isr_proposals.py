"""ISR proposals whose result is known, unknown, or both (bugs.md I3)."""

import asyncio
from collections.abc import Callable

import pytest

from ottla.cluster.replication.isr_proposals import REFUSAL_BACKOFF_S, IsrAnswer, IsrProposals, RequestedIsr
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.errors import ErrorCode, OttlaError
from ottla.simulator.cluster import until
from ottla.simulator.loop import simulate
from tests.cluster.replication.replicas import append, lead, replica
from tests.support.clocks import SetClock

pytestmark = pytest.mark.virtual_time

Answer = ErrorCode | None


class Controller:
    """A controller with scripted responses: an error code, or None for no response."""

    def __init__(self, *answers: Answer) -> None:
        self.answers = list(answers)
        self.asked: list[RequestedIsr] = []

    def eligible(self, _node_id: int, broker_epoch: int) -> bool:
        return broker_epoch == 20

    async def propose(self, proposals: list[RequestedIsr]) -> list[IsrAnswer]:
        await asyncio.sleep(0.001)
        self.asked += proposals
        answer = self.answers.pop(0) if self.answers else ErrorCode.NONE
        if answer is None:
            raise OttlaError("silence")
        return [IsrAnswer(each.identity, answer) for each in proposals]


def after(controller: Controller, asked: int, check: Callable[[Partition], None]) -> None:
    """Let node 2 catch up with node 1, the only ISR member. Call `check` after `asked` proposals."""

    async def run() -> None:
        partition = replica(1)
        state = lead(partition, 1, isr=(1,), min_isr=1)
        append(partition, b"a")
        state.follower_acked(2, 1, log_end_offset=1, broker_epoch=20, now_ms=0)
        proposals = IsrProposals(controller, SetClock())
        running = asyncio.get_running_loop().create_task(proposals.send_proposals())
        proposals.consider_join(partition)
        await until(lambda: len(controller.asked) >= asked, 5.0, f"{asked} proposals")
        await asyncio.sleep(0.01)
        check(partition)
        running.cancel()

    simulate(run())


def test_a_proposal_that_was_taken_stays_in_flight_until_the_metadata_says_so() -> None:
    controller = Controller(ErrorCode.NONE)

    def check(partition: Partition) -> None:
        assert partition.leader().in_flight
        assert dict(controller.asked[0].members) == {1: -1, 2: 20}

    after(controller, 1, check)


def test_an_unanswered_proposal_is_retried() -> None:
    controller = Controller(None, None)

    def check(partition: Partition) -> None:
        assert partition.leader().in_flight
        assert [each.doubtful for each in controller.asked] == [False, True, True]

    after(controller, 3, check)


def test_a_proposal_stays_in_flight_after_an_ambiguous_error() -> None:
    """These errors may mean that an earlier attempt was accepted."""
    for code in (ErrorCode.INVALID_UPDATE_VERSION, ErrorCode.NOT_CONTROLLER):
        after(Controller(code), 1, lambda partition: _in_flight(partition, True))


@pytest.mark.parametrize(
    "code", [ErrorCode.INVALID_UPDATE_VERSION, ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NOT_CONTROLLER]
)
async def test_a_stale_proposal_is_retried_until_newer_metadata_arrives(code: ErrorCode) -> None:
    """The controller's newer state may never be committed, and then only a retry can end the proposal in flight."""

    controller = Controller(code)
    partition = replica(1)
    state = lead(partition, 1, isr=(1,), min_isr=1)
    proposals = IsrProposals(controller, SetClock())
    running = asyncio.get_running_loop().create_task(proposals.send_proposals())
    state.follower_acked(2, 0, log_end_offset=0, broker_epoch=20, now_ms=0)
    proposals.consider_join(partition)
    await asyncio.sleep(REFUSAL_BACKOFF_S / 2)
    assert [each.doubtful for each in controller.asked] == [False]
    await asyncio.sleep(REFUSAL_BACKOFF_S)
    assert [each.doubtful for each in controller.asked] == [False, True]
    controller.answers = [code]
    proposals._requeue([(partition, controller.asked[0])])
    await until(lambda: len(controller.asked) == 3, 1.0, "another refusal")
    state.metadata_changed(partition_epoch=2, replicas=(1, 2), isr=(1, 2), now_ms=0)
    await asyncio.sleep(2 * REFUSAL_BACKOFF_S)
    assert len(controller.asked) == 3
    running.cancel()


def test_a_definite_rejection_of_the_only_attempt_ends_a_proposal() -> None:
    after(Controller(ErrorCode.INELIGIBLE_REPLICA), 1, lambda partition: _in_flight(partition, False))


def test_a_proposal_rejected_after_a_timeout_is_withdrawn() -> None:
    """The first attempt may still be in transit, and only a newer partition epoch invalidates it."""
    controller = Controller(None, ErrorCode.INELIGIBLE_REPLICA)

    def check(partition: Partition) -> None:
        assert partition.leader().in_flight
        assert dict(controller.asked[2].members) == {1: -1}

    after(controller, 3, check)


async def test_a_rejected_join_is_proposed_again_after_a_backoff() -> None:
    """The replica needs time to become eligible; without a backoff the leader would flood the controller."""

    controller = Controller(ErrorCode.INELIGIBLE_REPLICA)
    partition = replica(1)
    state = lead(partition, 1, isr=(1,), min_isr=1)
    proposals = IsrProposals(controller, SetClock())
    running = asyncio.get_running_loop().create_task(proposals.send_proposals())
    state.follower_acked(2, 0, log_end_offset=0, broker_epoch=20, now_ms=0)
    proposals.consider_join(partition)
    await until(lambda: controller.asked and not state.in_flight, 1.0, "the refusal")
    proposals.consider_join(partition)
    await asyncio.sleep(REFUSAL_BACKOFF_S / 2)
    assert len(controller.asked) == 1
    await asyncio.sleep(REFUSAL_BACKOFF_S)
    assert len(controller.asked) == 2
    running.cancel()


async def test_a_member_that_was_fenced_is_removed_at_once_where_records_wait_for_it() -> None:
    """The controller has to process thousands of partitions, and most of them have no records waiting."""

    controller = Controller()
    proposals = IsrProposals(controller, SetClock())
    running = asyncio.get_running_loop().create_task(proposals.send_proposals())
    waiting, idle, healthy = replica(1), replica(1), replica(1)
    for partition, broker_epoch in ((waiting, 19), (idle, 19), (healthy, 20)):
        state = lead(partition, 1)
        state.follower_acked(2, 0, log_end_offset=0, broker_epoch=broker_epoch, now_ms=0)
    append(waiting, b"a")
    append(healthy, b"a")
    for partition in (waiting, idle, healthy):
        proposals.consider_release(partition)
    await until(lambda: controller.asked != [], 1.0, "a proposal")
    await asyncio.sleep(REFUSAL_BACKOFF_S)
    assert [dict(each.members) for each in controller.asked] == [{1: -1}]
    assert waiting.leader().in_flight
    running.cancel()


@pytest.mark.level("ci")
async def test_thousands_of_refused_joiners_are_proposed_again_a_few_at_a_time() -> None:
    """All replicas of a broker are rejected together, and retrying them all would keep the leader busy."""

    controller = Controller(*[ErrorCode.INELIGIBLE_REPLICA] * 20_000)
    proposals = IsrProposals(controller, SetClock())
    running = asyncio.get_running_loop().create_task(proposals.send_proposals())
    partitions = [replica(1) for _ in range(3000)]
    for number, partition in enumerate(partitions):
        partition.identity = TopicIdPartition(partition.identity.topic_id, number)
        state = lead(partition, 1, isr=(1,), min_isr=1)
        state.follower_acked(2, 0, log_end_offset=0, broker_epoch=20, now_ms=0)
        proposals.consider_join(partition)
    await until(lambda: len(controller.asked) == 3000, 1.0, "the first refusals")
    await asyncio.sleep(REFUSAL_BACKOFF_S + 1.0)
    assert 3500 < len(controller.asked) <= 4100
    await asyncio.sleep(3.0)
    assert 6000 < len(controller.asked) <= 7100
    proposals.brokers_changed()
    asked = len(controller.asked)
    for partition in partitions:
        proposals.consider_join(partition)
    await asyncio.sleep(REFUSAL_BACKOFF_S / 2)
    assert len(controller.asked) >= asked + 2900
    running.cancel()


async def test_a_new_replica_does_not_inherit_the_backoff_of_the_old_one() -> None:
    """The partition may be reassigned here at once, and its follower reports only once that it has caught up."""

    controller = Controller(ErrorCode.INELIGIBLE_REPLICA)
    before, after = replica(1), replica(1)
    proposals = IsrProposals(controller, SetClock())
    running = asyncio.get_running_loop().create_task(proposals.send_proposals())
    for partition in (before, after):
        state = lead(partition, 1, isr=(1,), min_isr=1)
        state.follower_acked(2, 0, log_end_offset=0, broker_epoch=20, now_ms=0)
        proposals.consider_join(partition)
        await asyncio.sleep(0.01)
        if partition is before:
            partition.close()
    assert len(controller.asked) == 2
    assert after.leader().in_flight
    running.cancel()


def _in_flight(partition: Partition, wanted: bool) -> None:
    assert partition.leader().in_flight is wanted
