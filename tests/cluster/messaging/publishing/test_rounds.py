"""Batches share rounds, and each keeps its own outcome, deadline and order."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from itertools import pairwise

import pytest

from ottla.cluster.event_loop.pace import MAX_PAUSE_S, MIN_SYNC_S, Pace
from ottla.cluster.messaging.publishing.rounds import (
    ATTEMPT_S,
    LEADER_SHARE,
    MAX_ATTEMPT_AFTER_SILENCE_S,
    MAX_ATTEMPTS,
    ROUND_BATCHES,
    CommittedBatches,
    Outcome,
    PublishNotConfirmedError,
    PublishOrder,
    PublishRounds,
    retriable_refusal,
)
from ottla.cluster.peers.network import PeerGoneError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.image import MetadataImage
from ottla.simulator.loop import simulate
from ottla.storage.errors import BatchTooLargeError

COMMIT_S = 0.005
OLD_IMAGE, NEW_IMAGE = MetadataImage(), MetadataImage()


class Leader:
    """Appends strings, and refuses those that begin with "!". failures: the next attempts are not confirmed."""

    name, stops_at_refusal = "t-0", True

    def __init__(self, rounds: PublishRounds) -> None:
        self._rounds = rounds
        self.attempts: list[list[str]] = []
        self.times_s: list[float] = []
        self.log: list[str] = []
        self.failures = 0
        self.hangs = self.is_replaced = self.refuses_attempts = False
        self.commit_s = COMMIT_S

    def submit(self, batch: str, max_wait_s: float = 30, order: PublishOrder | None = None) -> Outcome:
        return self._rounds.submit(self, batch, 1, max_wait_s, order)

    def leader_in(self, image: MetadataImage) -> int:
        return int(self.is_replaced and image is NEW_IMAGE)

    async def attempt(self, batches: Sequence[str], orders: Sequence[int], timeout_s: float) -> CommittedBatches:
        self.attempts.append(list(batches))
        self.times_s.append(asyncio.get_running_loop().time())
        if self.refuses_attempts:
            raise BatchTooLargeError(batches[0])
        if self.hangs:
            await asyncio.sleep(timeout_s)
            raise PeerGoneError("no answer")
        await asyncio.sleep(min(self.commit_s, LEADER_SHARE * timeout_s))
        if self.failures or self.commit_s > LEADER_SHARE * timeout_s:
            self.failures = max(0, self.failures - 1)
            return retriable_refusal("no replicas")
        results: list[int | Refusal] = []
        refused: dict[int, Refusal] = {}
        for batch, order in zip(batches, orders, strict=True):
            if batch.startswith("!"):
                refused.setdefault(order, Refusal.of(BatchTooLargeError(batch)))
            results.append(refused.get(order, len(self.log)))
            if order not in refused:
                self.log.append(batch)
        return CommittedBatches.of(results)


def with_rounds(test: Callable[[PublishRounds], Awaitable[None]]) -> Callable[[], None]:
    async def run() -> None:
        rounds = PublishRounds(Pace())
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(rounds.run_rounds())
            await asyncio.sleep(0)
            await test(rounds)
            running.cancel()

    return lambda: simulate(run())


async def seconds_of(outcome: Outcome) -> float:
    began_s = asyncio.get_running_loop().time()
    await outcome
    return asyncio.get_running_loop().time() - began_s


@with_rounds
async def test_a_batch_alone_never_waits_and_those_that_arrive_meanwhile_share_a_round(rounds: PublishRounds) -> None:
    leader = Leader(rounds)
    assert await seconds_of(leader.submit("alone")) == pytest.approx(COMMIT_S)
    outcomes = [leader.submit("a")]
    for batch in "bcd":
        await asyncio.sleep(COMMIT_S / 5)
        outcomes.append(leader.submit(batch))
    assert await asyncio.gather(*outcomes) == [1, 2, 3, 4]
    assert leader.attempts == [["alone"], ["a"], ["b", "c", "d"]]


@with_rounds
async def test_an_invalid_or_cancelled_batch_affects_only_its_own_sender(rounds: PublishRounds) -> None:
    leader, stream = Leader(rounds), PublishOrder()
    outcomes = [leader.submit(batch, order=stream if "s" in batch else None) for batch in ("s1", "a", "!s", "!", "s2")]
    leader.submit("cancelled").cancel()
    results = await asyncio.gather(*outcomes, leader.submit("b"))
    assert [result if isinstance(result, int) else str(result) for result in results] == [0, 1, "!s", "!", "!s", 2]
    assert leader.log == ["s1", "a", "b"]
    assert len(leader.attempts) == 1


@with_rounds
async def test_an_order_has_no_gap_where_nobody_waits_for_a_batch(rounds: PublishRounds) -> None:
    leader, order = Leader(rounds), PublishOrder()
    leader.submit("a", order=order).cancel()
    assert await leader.submit("b", order=order) == 1
    leader.hangs = True
    leader.submit("c", max_wait_s=1, order=order).cancel()
    assert await seconds_of(leader.submit("d", order=order)) < 2


@with_rounds
async def test_the_batches_of_a_refused_attempt_are_sent_again_but_not_many_times(rounds: PublishRounds) -> None:
    leader, batches = Leader(rounds), [str(number) for number in range(400)]
    leader.refuses_attempts = True
    assert [str(error) for error in await asyncio.gather(*map(leader.submit, batches))] == batches
    assert sum(map(len, leader.attempts)) < 4 * 400


@with_rounds
async def test_the_timeout_follows_slow_commits_but_not_a_silent_leader(rounds: PublishRounds) -> None:
    leader = Leader(rounds)
    leader.commit_s = 3 * ATTEMPT_S
    assert await leader.submit("a") == 0
    leader.attempts.clear()
    leader.hangs = True
    await leader.submit("b", max_wait_s=20)
    assert len(leader.attempts) >= 20 / MAX_ATTEMPT_AFTER_SILENCE_S


@with_rounds
async def test_a_destination_that_gets_too_much_still_confirms_full_rounds(rounds: PublishRounds) -> None:
    leader, outcomes = Leader(rounds), list[Outcome]()
    leader.commit_s = 0.2
    for _ in range(100):
        outcomes += [leader.submit("a", max_wait_s=1) for _ in range(ROUND_BATCHES // 2)]
        await asyncio.sleep(leader.commit_s / 4)
    results = await asyncio.gather(*outcomes)
    assert sum(isinstance(result, int) for result in results) == len(leader.log) >= 25 * ROUND_BATCHES
    assert "more requests than it can commit" in "".join({str(result) for result in results})


@with_rounds
async def test_nothing_overtakes_a_batch_that_is_retried(rounds: PublishRounds) -> None:
    leader = Leader(rounds)
    leader.failures, first = 3, leader.submit("a")
    await asyncio.sleep(2 * COMMIT_S)
    assert (await leader.submit("b"), await first) == (1, 0)


@with_rounds
async def test_a_refusal_after_an_unconfirmed_attempt_is_reported_as_an_unknown_outcome(rounds: PublishRounds) -> None:
    leader = Leader(rounds)
    leader.failures = 1
    error = await leader.submit("!the limit was lowered")
    assert isinstance(error, PublishNotConfirmedError)
    assert "the limit was lowered" in str(error)
    assert "may or may not be stored" in str(error)


@with_rounds
async def test_a_hanging_leader_delays_no_other_and_each_batch_has_its_own_deadline(rounds: PublishRounds) -> None:
    hanging, other = Leader(rounds), Leader(rounds)
    hanging.hangs = True
    patient, hurried = hanging.submit("a"), hanging.submit("b", max_wait_s=0.3)
    assert await seconds_of(other.submit("c")) == pytest.approx(COMMIT_S)
    assert await seconds_of(hurried) == pytest.approx(0.3 - COMMIT_S)
    assert isinstance(hurried.result(), PublishNotConfirmedError)
    hanging.hangs = False
    hanging.is_replaced = True
    rounds.metadata_changed(OLD_IMAGE, NEW_IMAGE)
    assert await seconds_of(patient) < 0.05
    assert hanging.log == ["a"]


@pytest.mark.virtual_time
async def test_a_node_that_stops_fails_what_waits() -> None:
    rounds = PublishRounds(Pace())
    leader, running = Leader(rounds), asyncio.create_task(rounds.run_rounds())
    await asyncio.sleep(0)
    before = leader.submit("a")
    running.cancel()
    assert isinstance(await before, PublishNotConfirmedError)
    assert isinstance(await leader.submit("b"), PublishNotConfirmedError)


@with_rounds
async def test_retries_back_off_to_half_a_second_until_the_metadata_changes(rounds: PublishRounds) -> None:
    leader = Leader(rounds)
    leader.failures, outcome = 1000, leader.submit("a")
    await asyncio.sleep(10)
    pauses_s = [round(later - sooner - COMMIT_S, 6) for sooner, later in pairwise(leader.times_s)]
    assert (pauses_s[0], pauses_s[-1], sorted(pauses_s)) == (0.02, 0.5, pauses_s)
    assert len(pauses_s) < 30
    # The new leader may learn of the change a little later.
    leader.failures = 2
    rounds.metadata_changed(OLD_IMAGE, NEW_IMAGE)
    assert await seconds_of(outcome) < 0.12
    assert await seconds_of(leader.submit("b")) == pytest.approx(COMMIT_S)


def distant_leader(rounds: PublishRounds) -> Leader:
    leader = Leader(rounds)
    rounds._pace.round_trip_s = leader.commit_s = 0.1
    return leader


@with_rounds
async def test_attempts_for_a_distant_leader_overlap_unless_they_have_the_same_order(rounds: PublishRounds) -> None:
    leader, order = distant_leader(rounds), PublishOrder()
    outcomes = [leader.submit("s1", order=order)]
    await asyncio.sleep(0.001)
    outcomes += [leader.submit("s2", order=order), leader.submit("a"), leader.submit("s3", order=order)]
    await asyncio.gather(*outcomes)
    assert leader.attempts == [["s1"], ["a"], ["s2", "s3"]]
    assert [time_s - leader.times_s[0] for time_s in leader.times_s] == pytest.approx([0, MIN_SYNC_S, 0.1])


@with_rounds
async def test_a_distant_destination_has_one_attempt_at_a_time_after_a_refusal(rounds: PublishRounds) -> None:
    leader, outcomes = distant_leader(rounds), []
    leader.failures = 13
    for number in range(100):
        outcomes.append(leader.submit(str(number)))
        await asyncio.sleep(0.0101)
    await asyncio.gather(*outcomes)
    gaps_s = [later - sooner for sooner, later in pairwise(leader.times_s)]
    assert [gap_s >= leader.commit_s for gap_s in gaps_s[:15]] == [False] * 9 + [True] * 5 + [False]
    assert sorted(map(int, leader.log)) == [*range(100)]


@with_rounds
async def test_a_distant_leader_that_hangs_gets_a_limited_number_of_attempts(rounds: PublishRounds) -> None:
    leader = distant_leader(rounds)
    leader.hangs = True
    for _ in range(90):
        leader.submit("a")
        await asyncio.sleep(0.01)
    assert len(leader.attempts) == MAX_ATTEMPTS


@with_rounds
async def test_each_order_keeps_its_batches_in_sequence_whatever_fails_at_a_distance(rounds: PublishRounds) -> None:
    for seed in range(20):
        rng, leader, outcomes = random.Random(seed), distant_leader(rounds), []
        leader.is_replaced, orders = True, {name: PublishOrder() for name in "abc"}
        for number in range(200):
            name = rng.choice("abcx")
            outcomes.append(leader.submit(f"{name}{number:03}", order=orders.get(name)))
            leader.commit_s, leader.failures = rng.uniform(0.02, 0.2), rng.random() < 0.05
            if rng.random() < 0.02:
                rounds.metadata_changed(OLD_IMAGE, NEW_IMAGE)
            await asyncio.sleep(rng.expovariate(100))
        assert sorted(await asyncio.gather(*outcomes)) == [*range(200)]
        for name in orders:
            stored = [batch for batch in leader.log if batch[0] == name]
            assert stored == sorted(stored)
    assert not rounds._queues


@with_rounds
async def test_a_node_that_is_short_of_cpu_sends_to_all_destinations_together(rounds: PublishRounds) -> None:
    rounds._pace._delay.measure_s = lambda: 1.0
    first, second, stuck = Leader(rounds), Leader(rounds), Leader(rounds)
    stuck.hangs = True
    stuck.submit("never")
    for _ in range(3):
        await asyncio.sleep(MAX_PAUSE_S)
        assert await seconds_of(first.submit("alone")) == pytest.approx(COMMIT_S)
    outcomes = [first.submit("a"), second.submit("b")]
    for leader in (first, second) * 4:
        await asyncio.sleep(MAX_PAUSE_S / 10)
        outcomes.append(leader.submit("c"))
    await asyncio.gather(*outcomes)
    assert second.attempts == [["b"], ["c"] * 4]
    assert first.times_s[-2:] == second.times_s == pytest.approx([second.times_s[0], second.times_s[0] + MAX_PAUSE_S])
