"""A group that clients pull from, without its consumer."""

import asyncio
import random
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock
from weakref import WeakSet

import pytest

from ottla.cluster.messaging.consumers import pulled_group
from ottla.cluster.messaging.consumers.consumer_state import ConsumerState
from ottla.cluster.messaging.consumers.leases import Leases
from ottla.cluster.messaging.consumers.nacks import DEADLINE_MISSED, NegativeAck
from ottla.cluster.messaging.consumers.pull_messages import Receive
from ottla.cluster.messaging.consumers.pulled_group import PulledGroup, TooManyPullsError
from ottla.common.interleaving import INTERLEAVING, Interleaving
from ottla.kraft.metadata.group_config import NO_LIMITS
from tests.support.callers import ANYBODY


class Leaver:
    """A consumer that needs a moment to leave its group."""

    def __init__(self) -> None:
        self.changed = asyncio.Event()
        self.state = ConsumerState()
        self.commits = self
        self.records = mock_consumer().records

    def leave(self, max_wait_s: float) -> None:
        assert not self.state.is_leaving, "it leaves already"
        assert max_wait_s == 0
        self.state.apply_event("leave")
        self.changed.set()
        asyncio.get_running_loop().call_later(0.01, self._end)

    def _end(self) -> None:
        self.state.apply_event("end")
        self.changed.set()

    def take_outcomes(self) -> tuple[list[str], list[str]]:
        return [], []


def mock_consumer() -> Mock:
    consumer = Mock(changed=asyncio.Event(), state=ConsumerState(), pull_limits=NO_LIMITS)
    consumer.pause.is_paused = False
    consumer.partitions.lost.error.return_value = None
    consumer.records.leases = Leases(asyncio.get_running_loop().time)
    consumer.records.end_finished = list
    consumer.records.end_if_obsolete.return_value = False
    return consumer


def receive(pull_id: str, deadline_s: float) -> Receive:
    return Receive(ANYBODY, "g", pull_id, (), max_records=1, max_bytes=1, wait_ms=0, deadline_ms=int(1000 * deadline_s))


def test_an_idle_group_leaves_once_without_blocking(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pulled_group, "IDLE_S", 0.0)

    async def run() -> None:
        consumer: Any = Leaver()
        group = PulledGroup(consumer, Mock())
        await group.run_until_idle()
        assert group.is_over

    asyncio.run(run())


@pytest.mark.virtual_time
async def test_an_acknowledgement_can_be_repeated_after_its_call_was_cancelled() -> None:
    consumer = mock_consumer()
    consumer.commits.take_outcomes.return_value = ["id"], []
    group = PulledGroup(consumer, Mock())
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            await group.jobs.acknowledge(["id"])
    running = asyncio.get_running_loop().create_task(group.run_until_idle())
    assert await group.jobs.acknowledge(["id"]) == []
    running.cancel()


@pytest.mark.virtual_time
async def test_settled_leases_are_forgotten_before_their_deadline() -> None:
    """A deadline may be twelve hours away."""

    consumer = mock_consumer()
    consumer.commits.take_outcomes.return_value = [], []
    consumer.take_records.side_effect = ([Mock(ack_id=f"{number}", size=1)] for number in range(100))
    group = PulledGroup(consumer, Mock())
    await group.pull(receive("unsettled", 10.0), 1.0)
    for number in range(1, 100):
        await group.pull(receive(f"{number}", 43_200.0), 1.0)
        group.return_unprocessed(f"{number}")
    assert len(group.leases._deadlines) <= 4
    running = asyncio.get_running_loop().create_task(group.run_until_idle())
    await asyncio.sleep(11)
    running.cancel()
    consumer.records.nack.assert_called_once_with("0", 0, DEADLINE_MISSED, reject=False)


@pytest.mark.virtual_time
async def test_a_disconnect_ends_the_wait_of_a_repeated_pull() -> None:
    consumer = mock_consumer()
    consumer.take_records.return_value = []
    consumer.partitions.refusal.return_value = None
    group, loop = PulledGroup(consumer, Mock()), asyncio.get_running_loop()
    began_s = loop.time()
    async with asyncio.TaskGroup() as tasks:
        for _ in range(2):
            tasks.create_task(group.pull(receive("repeated", 10.0), 60.0))
            await asyncio.sleep(1)
        group.return_unprocessed("repeated")
    assert loop.time() - began_s == pytest.approx(2)


class AckId(str):
    """Unlike a plain string, this allows weak references."""

    __slots__ = ("__weakref__",)


@pytest.mark.virtual_time
@pytest.mark.parametrize("ending", ["ack", "nack", "return", "deadline"])
async def test_a_busy_group_does_not_keep_the_ids_of_ended_leases(ending: str) -> None:
    consumer = mock_consumer()
    consumer.commits.take_outcomes.return_value = [f"{number}" for number in range(20)], []
    group, ack_ids = PulledGroup(consumer, Mock()), WeakSet[AckId]()
    running = asyncio.get_running_loop().create_task(group.run_until_idle())
    for number in range(20):
        ack_ids.add(ack_id := AckId(number))
        consumer.take_records.return_value = [SimpleNamespace(ack_id=ack_id, size=1)]
        await group.pull(receive(f"pull {number}", 10.0), 1.0)
        match ending:
            case "ack":
                await group.jobs.acknowledge([ack_id])
            case "nack":
                group.jobs.nack(NegativeAck(ack_id, 0, reject=False))
            case "return":
                group.return_unprocessed("", [ack_id])
            case "deadline":
                await asyncio.sleep(11)
    running.cancel()
    consumer.reset_mock()
    assert len(ack_ids) <= 2, "only the heap of deadlines may have stale entries"


@pytest.mark.level("ci")
@pytest.mark.virtual_time
async def test_ten_thousand_pulls_of_a_group_may_wait() -> None:
    consumer = mock_consumer()
    consumer.take_records.return_value = []
    consumer.partitions.refusal.return_value = None
    group = PulledGroup(consumer, Mock())
    async with asyncio.TaskGroup() as tasks:
        for number in range(10_000):
            tasks.create_task(group.pull(receive(f"{number}", 10.0), 20.0 + number / 1000))
        await asyncio.sleep(1)
        with pytest.raises(TooManyPullsError, match="10000 pulls of this group are already waiting"):
            await group.pull(receive("one more", 10.0), 20.0)
    assert await group.pull(receive("later", 10.0), 1.0) == []


@pytest.mark.virtual_time
async def test_the_leases_of_the_largest_pull_expire_in_several_iterations_of_the_loop() -> None:
    INTERLEAVING.set(Interleaving(random.Random(1), yield_chance=0.001))
    consumer, loop, expired = mock_consumer(), asyncio.get_running_loop(), []
    consumer.commits.take_outcomes.return_value = [], []
    consumer.take_records.return_value = [SimpleNamespace(ack_id=f"{number}", size=1) for number in range(10_000)]
    by_next_iteration = []

    def nack(ack_id: str, *_: object, **_options: object) -> None:
        if not expired:
            loop.call_soon(lambda: by_next_iteration.append(len(expired)))
        expired.append(ack_id)
        consumer.changed.set()

    consumer.records.nack = nack
    group = PulledGroup(consumer, Mock())
    await group.pull(receive("large", 10.0), 1.0)
    running = loop.create_task(group.run_until_idle())
    await asyncio.sleep(10.1)
    running.cancel()
    assert by_next_iteration[0] < len(expired) == 10_000
