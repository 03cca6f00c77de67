"""Whole tests of a service in virtual time: a simulated cluster, and instances that are tasks with classic mistakes."""

import asyncio
import math
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Literal

import pytest

from ottla.chaos.apps.inputs import RecordInput
from ottla.chaos.checkers.verdict import Verdict, judge_history
from ottla.chaos.history import AcksCounted, History
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario_files import parse_scenario
from ottla.chaos.targets.ports import ChaosTarget, LogLine
from ottla.chaos.targets.shell import ShellResult
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.client.consumer import Consumer
from ottla.client.errors import ClientError, UndeliveredError
from ottla.client.producer import Producer
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.common.concurrency import run_until_first_ends
from ottla.simulator.loop import simulate
from ottla.test_cluster.nodes import Action

pytestmark = pytest.mark.level("ci")
NIGHTLY = pytest.mark.level("nightly")
"""For a variant of a case that runs at the level `ci`."""

Mistake = Literal["", "repeats", "commits first", "reorders", "hangs", "does nothing"]
SCENARIO = """
seconds = 12
workload = { rate = 1, producers = ["grpc"], consumers = [], groups = [] }
guarantees = { recovery_seconds = 20 }
faults = [{ kinds = ["kill"], roles = ["app", "leader"] }]

[app]
command = "billing"
instances = 1
session_timeout_seconds = 1
quiet_seconds = 3
"""
RECORDS, REQUESTS = 'value = "$id"\n', 'input = { command = "order $id" }\n'
TO_TOPIC, TO_DATABASE = 'results = { topic = "invoices", regex = ".+" }\n', 'results = { command = "select" }\n'


class Billing:
    """Implements ServiceInstances. Its first instance copies each order to `invoices` and to a list."""

    names: tuple[str, ...] = ("instance-1",)

    def __init__(self, mistake: Mistake = "", work_s: float = 0.05) -> None:
        self._mistake, self._work_s, self._starts = mistake, work_s, 0
        self.task: asyncio.Task[None] | None = None
        self.payments = [b"old"]
        self.acks: Literal["all", "leader"] = "all"
        self.publish_every_s = 0.0
        """How often the command's view of the payments is renewed."""
        self._view, self._view_at = b"", -math.inf
        self.is_database_up: Callable[[], bool] = lambda: True

    async def open(self, target: ChaosTarget) -> None:
        self._bootstrap = target.grpc
        self._orders = await Producer(target.grpc).start()
        for topic in ("orders", "invoices"):
            with suppress(ClientError):
                await target.admin.create_topic(topic, 3, 3, {})
        await self.perform("start", "instance-1")

    async def close(self) -> None:
        await self.perform("kill", "instance-1")
        await self._orders.stop()

    async def perform(self, action: Action, instance: str) -> None:
        if instance != "instance-1":
            return
        if action == "start":
            self._starts += 1
            self.task = asyncio.get_running_loop().create_task(self._work())
        elif self.task is not None:
            self.task.cancel()
            await asyncio.wait([self.task])
            self.task = None

    async def _work(self) -> None:
        if self._mistake == "does nothing" or (self._mistake == "hangs" and self._starts > 1):
            await asyncio.Event().wait()
        consumer = await Consumer(self._bootstrap, group_id="billing", enable_auto_commit=False).start()
        producer = await Producer(self._bootstrap, acks=self.acks).start()
        try:
            consumer.assign(await consumer.partitions_of("orders"))
            queue = asyncio.Queue[ConsumerRecord]()
            await run_until_first_ends(self._poll(consumer, queue, producer), self._handle(queue, producer))
        finally:
            await consumer.stop(commit=False)
            with suppress(TimeoutError, UndeliveredError):
                async with asyncio.timeout(0):
                    await producer.stop()

    async def _poll(self, consumer: Consumer, queue: asyncio.Queue[ConsumerRecord], producer: Producer) -> None:
        while True:
            records = await consumer.poll()
            for record in reversed(records) if self._mistake == "reorders" else records:
                queue.put_nowait(record)
                if self._mistake == "repeats" and record.offset == 0:
                    queue.put_nowait(record)
            if self._mistake != "commits first":
                await queue.join()
                await producer.flush()
            await consumer.commit()

    async def _handle(self, queue: asyncio.Queue[ConsumerRecord], producer: Producer) -> None:
        while True:
            record = await queue.get()
            await asyncio.sleep(self._work_s)
            self.payments.append(record.value or b"")
            await producer.send("invoices", record.value, key=record.key)
            queue.task_done()

    async def ended(self) -> list[str]:
        return []

    async def log_lines(self, _instance: str) -> list[LogLine]:
        return [LogLine(1, "waiting for the database")]

    async def run_command(self, command: str, _service: str, _timeout_s: float) -> ShellResult:
        if command == "select":
            if (now := asyncio.get_running_loop().time()) >= self._view_at + self.publish_every_s:
                self._view, self._view_at = b"\n".join(self.payments), now
            return ShellResult(0, self._view, b"") if self.is_database_up() else ShellResult(2, b"", b"down")
        if self.task is None:
            return ShellResult(7, b"", b"connection refused")
        order = command.split()[1].encode()
        await self._orders.send_and_wait("orders", order, key=order)
        return ShellResult(0, order, b"")


@pytest.fixture(autouse=True)
def services_in_the_simulator(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ottla.chaos.run.check_supported", lambda *_: None)


def verdict_on(billing: Billing, keys: str, interrupt_at_s: float | None = None) -> Verdict:
    async def run() -> History:
        scenario = parse_scenario(SCENARIO + keys, seed=1)
        test = ChaosRun(scenario, SimulatedTarget(scenario, 1), "chaos", billing)
        with suppress(TimeoutError):
            async with asyncio.timeout(interrupt_at_s):
                await test.execute({})
        return History(test.recorder.events)

    verdict = judge_history(simulate(run()))
    assert billing.task is None
    return verdict


@pytest.mark.parametrize(
    "keys",
    [RECORDS + TO_TOPIC + 'ordered = true\ngroup = "billing"', pytest.param(REQUESTS + TO_DATABASE, marks=NIGHTLY)],
)
def test_a_service_that_handles_each_input_at_least_once_passes(keys: str) -> None:
    # A kill alone repeats nothing if it happens to follow a commit.
    verdict = verdict_on(Billing("repeats"), keys)
    assert verdict.result == "pass", verdict.explanation
    assert {fault.role for fault in verdict.faults} >= {"app"}
    assert verdict.service.repeated


@pytest.mark.parametrize(
    ("mistake", "keys", "anomaly"),
    [
        ("commits first", RECORDS + TO_TOPIC + 'group = "billing"', "unhandled"),
        pytest.param("commits first", RECORDS + TO_DATABASE, "unhandled", marks=NIGHTLY),
        ("commits first", REQUESTS + TO_TOPIC, "unhandled"),
        ("", RECORDS + TO_DATABASE + 'promise = "exactly-once"', "duplicate-effect"),
        ("reorders", RECORDS + TO_TOPIC + "ordered = true", "effect-order"),
        ("hangs", RECORDS + TO_TOPIC + 'group = "billing"', "app-stalled"),
        ("", RECORDS + TO_TOPIC + "longest_pause_seconds = 1.5", "app-pause"),
    ],
)
def test_a_mistake_is_found(mistake: Mistake, keys: str, anomaly: str) -> None:
    verdict = verdict_on(Billing(mistake), keys)
    assert (verdict.result, {anomaly.name for anomaly in verdict.anomalies}) == ("fail", {anomaly}), verdict.explanation
    assert any("raise `recovery_seconds`" in warning for warning in verdict.warnings) == (mistake == "hangs")


def test_a_service_with_acks_1_cannot_pass_although_a_kill_resets_the_counts() -> None:
    class Repaired(Billing):
        async def perform(self, action: Action, instance: str) -> None:
            self.acks = "all" if self._starts else "leader"
            await super().perform(action, instance)

    async def run() -> History:
        faults = 'faults = [{kinds = ["kill"], roles = ["app"], at = 1}, {kinds = ["kill"], roles = ["all"], at = 5}]'
        scenario = parse_scenario(re.sub("faults = .*", faults, SCENARIO) + RECORDS + TO_TOPIC, seed=1)
        test = ChaosRun(scenario, SimulatedTarget(scenario, 1), "chaos", Repaired())
        await test.execute({})
        return History(test.recorder.events)

    history = simulate(run())
    assert [reading.count for reading in history.of_type(AcksCounted)[-3:]] == [0, 0, 0]
    verdict = judge_history(history)
    assert (verdict.result, verdict.explanation[:16]) == ("inconclusive", "acks=0 or acks=1"), verdict.explanation


class AutoCommitting(Billing):
    """Commits all that it has polled, every five seconds. Only its first instance has partitions."""

    names = ("instance-1", "standby")

    async def _poll(self, consumer: Consumer, queue: asyncio.Queue[ConsumerRecord], _producer: Producer) -> None:
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + 5
            while loop.time() < due:
                for record in await consumer.poll(0.1):
                    queue.put_nowait(record)
            await consumer.commit()


def test_aimed_kills_find_the_losses_and_duplicates_of_auto_commit_without_a_named_group() -> None:
    verdict = verdict_on(AutoCommitting(), RECORDS + TO_TOPIC + 'promise = "exactly-once"')
    found = {(anomaly.name, anomaly.fault and anomaly.fault.moment) for anomaly in verdict.anomalies}
    assert found >= {("unhandled", "after a commit"), ("duplicate-effect", "before a commit")}


def test_a_kill_whose_moment_does_not_come_follows_a_burst_with_a_warning() -> None:
    verdict = verdict_on(Billing("commits first"), RECORDS + TO_TOPIC)
    assert [fault.moment for fault in verdict.faults if fault.instances] == ["after a commit", None, None]
    assert "could not be timed to come before a commit" in " ".join(verdict.warnings)


class SlowToDie(Billing):
    """Its first kills take effect only when it has finished its backlog."""

    def __init__(self, late_kills: int, work_s: float = 0.05) -> None:
        super().__init__("", work_s)
        self._late_kills = late_kills

    async def perform(self, action: Action, instance: str) -> None:
        if action == "kill" and self._late_kills:
            self._late_kills -= 1
            await asyncio.sleep(12)
        await super().perform(action, instance)


@pytest.mark.parametrize(
    ("late_kills", "work_s", "attempts", "result", "words"),
    [
        (1, 0.05, 2, "pass", "faults.\n"),
        pytest.param(4, 0.05, 4, "inconclusive", "In 4 attempts, no kill came just after a commit", marks=NIGHTLY),
        pytest.param(4, 0, 4, "pass", "A crash just after a commit was not tested", marks=NIGHTLY),
    ],
)
def test_a_kill_that_misses_the_moment_after_a_commit_is_repeated(
    late_kills: int, work_s: float, attempts: int, result: str, words: str
) -> None:
    verdict = verdict_on(SlowToDie(late_kills, work_s), RECORDS + TO_TOPIC + 'group = "billing"\nkeys = 1')
    assert (verdict.result, words in f"{verdict.explanation}\n") == (result, True), verdict.explanation
    assert [fault.moment for fault in verdict.faults].count("after a commit") == attempts


def test_a_group_that_does_not_exist_ends_the_test_before_any_fault() -> None:
    verdict = verdict_on(Billing(), RECORDS + TO_TOPIC + 'group = "invoicing"')
    assert (verdict.result, verdict.faults) == ("inconclusive", [])
    assert "only the group billing reads orders" in verdict.explanation


@NIGHTLY
def test_bursts_grow_until_a_fast_service_has_a_backlog() -> None:
    verdict = verdict_on(Billing("commits first", work_s=0.005), RECORDS + TO_TOPIC)
    assert "never reached `invoices`" in verdict.explanation


@pytest.mark.parametrize(
    ("mistake", "keys", "reason"),
    [
        ("does nothing", RECORDS + TO_TOPIC, "waiting for the database"),
        (
            "",
            RECORDS + TO_TOPIC.replace('regex = ".+"', 'header = "id"'),
            "`header` finds no id in a record of invoices",
        ),
        pytest.param(
            "",
            RECORDS + TO_TOPIC.replace('regex = ".+"', "key = true"),
            "its results have ids such as 'key-0'",
            marks=NIGHTLY,
        ),
    ],
)
def test_a_service_without_results_gets_no_fault(mistake: Mistake, keys: str, reason: str) -> None:
    verdict = verdict_on(Billing(mistake), keys)
    assert (verdict.result, verdict.faults) == ("inconclusive", [])
    assert reason in verdict.explanation


def test_missing_results_are_not_lost_if_their_command_fails() -> None:
    billing = Billing()
    billing.is_database_up = lambda: len(billing.payments) < 50
    verdict = verdict_on(billing, RECORDS + TO_DATABASE + 'group = "billing"')
    assert verdict.result == "inconclusive"
    assert "the command for results ended with code 2: down" in verdict.explanation


def test_a_fault_does_not_hit_only_an_instance_without_a_partition() -> None:
    billing = Billing("commits first")
    billing.names = ("instance-1", "idle-1", "idle-2")
    verdict = verdict_on(billing, RECORDS + TO_TOPIC + "keys = 1")
    assert {len(fault.instances) for fault in verdict.faults if fault.role == "app" and not fault.moment} == {3}


def test_a_service_that_is_faster_than_any_burst_gets_a_stream(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RecordInput, "burst_max", 40)
    monkeypatch.setattr("ottla.chaos.apps.service.BACKLOG_S", 1)
    monkeypatch.setattr("ottla.chaos.apps.service.STREAM_STEP", 2)
    verdict = verdict_on(Billing(work_s=0), RECORDS + TO_TOPIC + "rate = 1")
    assert (verdict.result, min(verdict.service.in_flight) > 1) == ("pass", True), verdict.explanation


def test_a_command_that_prints_more_than_ids_ends_the_test() -> None:
    billing = Billing()
    billing.payments.append(b"(1 row)")
    assert "has printed '(1 row)', which is not an id" in verdict_on(billing, RECORDS + TO_DATABASE).explanation


def test_results_that_are_always_later_than_the_quiet_period_are_not_lost() -> None:
    billing = Billing()
    billing.publish_every_s = 9
    verdict = verdict_on(billing, RECORDS + TO_DATABASE + 'group = "billing"')
    assert verdict.result == "pass", verdict.explanation


def test_an_interrupted_test_stops_its_instances_and_does_not_pass() -> None:
    assert verdict_on(Billing("commits first"), RECORDS + TO_TOPIC, interrupt_at_s=12).result == "inconclusive"


class AcknowledgingEach(Billing):
    """Commits each record as soon as it has its result, like a Pull worker."""

    def __init__(self, pause_s):
        super().__init__()
        self._pause_s = pause_s

    async def _poll(self, consumer, _queue, producer):
        while True:
            for record in await consumer.poll():
                await asyncio.sleep(self._work_s)
                sent = await producer.send("invoices", record.value, key=record.key)
                if self._pause_s:
                    await sent
                    await asyncio.sleep(self._pause_s)
                await consumer.commit({TopicPartition(record.topic, record.partition): record.offset + 1})
                await sent


@pytest.mark.parametrize("pause_s", [0, 0.2])
def test_a_kill_that_cannot_come_before_a_commit_says_what_to_change_and_that_helps(pause_s):
    verdict = verdict_on(AcknowledgingEach(pause_s), RECORDS + TO_TOPIC)
    missed = [warning for warning in verdict.warnings if "before a commit" in warning]
    assert bool(missed) == (not pause_s), verdict.warnings
    assert all("wait 200 ms between writing a result and acknowledging" in warning for warning in missed)


class GivingUp(Billing):
    """Has one dead letter before the test, and gives up another old record at each start."""

    async def open(self, target):
        await super().open(target)
        await self._orders.send_and_wait("dead", b"an old dead letter")

    async def _work(self):
        await asyncio.sleep(1)
        await self._orders.send_and_wait("dead", b"an old order")
        await super()._work()


@pytest.mark.parametrize(("mistake", "result"), [("", "pass"), ("commits first", "fail")])
def test_dead_letters_of_older_records_cause_a_warning_only_if_an_input_is_missing(mistake, result):
    verdict = verdict_on(GivingUp(mistake), RECORDS + TO_TOPIC + 'dead_letters = "dead"')
    assert (verdict.result, "finds no id" in " ".join(verdict.warnings)) == (result, result == "fail"), verdict.warnings
