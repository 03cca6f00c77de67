"""Tests a service that runs outside the test, in any language. The test sees only its inputs and its results.

A test has four phases. `checkers/ledger.py` defines the terms, and decides from the history what has happened.

1. Warm-up: inputs flow until every partition has finished one. Otherwise the test ends without a fault.
2. Faults: each waits until the service has caught up. Then bursts of inputs give it a backlog, so that the fault meets
   records in flight. A service that is too fast for that gets a stream of inputs while the fault begins. An aimed
   fault instead keeps a backlog until its moment comes: see `backlog.py`.
3. Probes: inputs continue after the last fault, until every partition has finished one of them. What was delivered
   again because of that fault has then been processed, too.
4. Quiet period: the test notes the group's offsets, waits until no result has come for a while, and reads to the end.

It must never happen that a slow result is called lost, or that an instance stays down, paused or cut off afterwards.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from functools import partial

from ottla.chaos.apps.acks import record_acks_counts
from ottla.chaos.apps.backlog import Backlog
from ottla.chaos.apps.commands import IdCommand
from ottla.chaos.apps.groups import GroupSearch
from ottla.chaos.apps.inputs import CommandInput, RecordInput
from ottla.chaos.apps.ports import AppProducer, AppReader
from ottla.chaos.apps.results import FIRST_IDS, CommandResults, TopicResults
from ottla.chaos.apps.sdk import sdk_clients
from ottla.chaos.checkers.ledger import PROBES_MIN, Ledger
from ottla.chaos.clients.workload import wait_while
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.injection import Injection
from ottla.chaos.faults.processes import ProcessFault
from ottla.chaos.history import AppFinished, AppLogged, KillAimed
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import SESSION_MARGIN_S, ChaosScenario, FaultMoment
from ottla.chaos.targets.ports import LINE_MAX, ChaosTarget, ContainerInstances, ServiceInstances
from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition
from ottla.common.concurrency import run_to_their_ends, wait_for_futures
from ottla.common.wording import counted
from ottla.errors import ErrorCode
from ottla.test_cluster.nodes import Action

FIRST_BURST = 20
FIRST_RESULT_S = 2.0
SKIPPED_COMMITS, SKIP_COMMITS_S = 6, 15.0
"""A kill skips commits that look harmless, within these limits. A timer's commit may fall between batches by luck."""
LOOK_EVERY_S = 0.02
BACKLOG_S = 0.25
"""Half of a burst must be left in each partition after this time, so that the rest outlasts the start of a fault."""
STREAM_STEP, STREAM_START_S, STREAM_S = 10, 10.0, 1.5
"""For a stream: its inputs in each step, how long the first may take to be accepted, and how long it then lasts."""
MOMENT_WAIT_S: dict[FaultMoment, float] = {"after a commit": 26.0, "before a commit": 8.0, "during work": 8.0}
"""The backlog grows for up to six seconds. The first limit leaves time for two commits after SKIP_COMMITS_S."""
USUAL_OBSTACLES: dict[FaultMoment, str] = {
    "after a commit": "the group made no commit while it had a backlog",
    "before a commit": "no result appeared ahead of its commit",
    "during work": "the service had either no backlog or no results",
}
NO_GROUP = "Set `group` in [app]. If the service commits no offsets, give the rule with the kill `once = true`."
NO_COMMIT = "Let the service commit at least every 10 s, and check that `group` in [app] is its group."
EARLY_COMMIT = (
    "So duplicates may have gone unnoticed. During the test, let the service wait 200 ms between writing a result and "
    "acknowledging or committing its record. A service with transactions has no such moment."
)
LATE_KILL = "The kills came too late: use an idle host, or let the service take 20 ms for each record during the test."
DELAY_FACTOR = 1.5
"""A missing result gets this much more time than the slowest one has needed."""
WATCH_EVERY_S = 1.0
EARLY_ENDS_MAX = 3
LAST_LINES = 5
ACTIONS: dict[str, tuple[Action, Action]] = {
    "kill": ("kill", "start"), "restart": ("stop", "start"), "pause": ("pause", "resume"),
}  # fmt: skip


class ServiceUnderTest:
    """Implements TestedService. It runs from `start_app` until `finish_app`, and `close` must follow in any case."""

    watches: tuple[str, ...] = ()

    def __init__(
        self,
        scenario: ChaosScenario,
        target: ChaosTarget,
        instances: ServiceInstances,
        run: str,
        recorder: HistoryRecorder,
    ) -> None:
        """`run` is unique for each test, and decides its ids. The seed must not, because users repeat a seed."""
        app = scenario.service
        assert app is not None
        assert app.results is not None
        self._app, self._target, self.instances, self._recorder = app, target, instances, recorder
        self._warn = recorder.record_warning
        self._results = app.results
        self.group = app.group
        """The scenario's group, or the one that was found after the warm-up, or empty."""
        self._first_id = random.Random(run).choice(FIRST_IDS)
        self._timeout_s = scenario.guarantees.recovery_seconds + app.session_timeout_seconds
        dead_letters = app.dead_letters if isinstance(app.dead_letters, str) else app.dead_letters.topic
        self._result_topics = [topic for topic in (app.results.topic, dead_letters) if topic]
        self.topics = (*(() if app.input else app.topics), *self._result_topics)
        self._partitions: dict[str, list[TopicPartition]] = {}
        self._ledger, self._events_read = Ledger(app.results.per_input), 0
        self._query = None
        if app.results.command:
            self._query = CommandResults(app.results, IdCommand("results", app.results.service, instances), recorder)
        self._burst, self._backlog_began = FIRST_BURST, 0.0
        self._has_kept_up = False
        """Whether the service was too fast to have a backlog, while the latest aimed fault waited for its moment."""
        self._should_aim_again = False
        self._members_before_outage: set[str] | None = None
        self._victims: list[str] = []
        """The instances in the order of their next faults."""
        self._has_fault = asyncio.Lock()
        self._ends = Counter[str]()
        """How often each instance has ended by itself."""
        self._stop, self._is_ready, self._has_stalled = asyncio.Event(), False, False
        self._tasks: asyncio.TaskGroup
        self._streaming: asyncio.Task[None] | None = None
        self._stream_until = 0.0
        self._running: asyncio.Task[None]
        self._sending: asyncio.Task[None]
        self._input: RecordInput | CommandInput
        self._reader: AppReader
        self._topic_results: TopicResults

    @property
    def ledger(self) -> Ledger:
        """The inputs and results so far."""
        events = self._recorder.events[self._events_read :]
        self._events_read += len(events)
        for event in events:
            self._ledger.add(event)
        return self._ledger

    def progress(self) -> str:
        """Return a line for the display."""
        return f"service: {counted(len(self.ledger.inputs), 'input')}, {len(self.ledger.waiting):,} still waiting"

    async def start_app(self, tasks: asyncio.TaskGroup, partitions: int, replicas: int) -> None:
        """Create missing topics, start the inputs, and wait until the service works. Raises OttlaError."""
        for topic in self.topics:
            await self._find_or_create(topic, partitions, replicas)
        await self.read_acks_counts()
        await self.instances.open(self._target)
        connected = asyncio.Event()
        self._tasks, self._running = tasks, tasks.create_task(self._run(connected))
        await connected.wait()
        if not await self._catch_up(PROBES_MIN):
            raise ChaosError(f"the warm-up has failed after {self._timeout_s:g} s: {await self._obstacle()}")
        if self._app.input is None:
            search = GroupSearch(self._reader, self._app.topics[0], self.ledger.inputs.values(), self._recorder)
            if self.group:
                await search.check_group(self.group)
            else:
                self.group = await search.find_group()
        self._is_ready = True
        if idle := self._idle_instances():
            self._warn(
                f"The service has more instances than {self._app.topics[0]} has partitions with inputs, so each of its "
                f"faults hit {idle + 1} instances at once."
            )

    async def _find_or_create(self, topic: str, partitions: int, replicas: int) -> None:
        admin, node = self._target.admin, self._target.ids[0]
        if not (count := len(await admin.layouts(node, topic))):
            try:
                await admin.create_topic(topic, partitions, replicas, {})
                self._warn(
                    f"The topic {topic} did not exist, so the test created it with {counted(partitions, 'partition')}."
                )
            except ClientError as error:
                if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise
            deadline = self._recorder.now() + self._timeout_s
            while not (count := len(await admin.layouts(node, topic))):
                if self._recorder.now() > deadline:
                    raise ChaosError(f"node {node} does not know the topic {topic}")
                await asyncio.sleep(LOOK_EVERY_S)
        self._partitions[topic] = [TopicPartition(topic, number) for number in range(count)]

    def _connect(self) -> AbstractAsyncContextManager[tuple[AppProducer, AppReader]]:
        if self._target.grpc:
            return sdk_clients(self._target.grpc)
        from ottla.chaos.apps.kafka import kafka_clients

        return kafka_clients(self._target.kafka)

    async def _run(self, connected: asyncio.Event) -> None:
        app, recorder = self._app, self._recorder
        async with self._connect() as (producer, self._reader), asyncio.TaskGroup() as tasks:
            tasks.create_task(self._restart_ended_instances())
            self._topic_results = TopicResults(self._results, app.dead_letters, self._reader, recorder)
            await self._topic_results.skip_old(
                [topic_partition for topic in self._result_topics for topic_partition in self._partitions[topic]]
            )
            tasks.create_task(self._topic_results.follow())
            if self._query is not None:
                # Only instances that the test has just started can explain a failure, and only for a while.
                await self._query.read_to_end(self._timeout_s if app.command else 0)
                tasks.create_task(self._query.follow())
            if app.input is None:
                self._input = RecordInput(app, producer, self._first_id, recorder, recorder.record)
            else:
                self._input = CommandInput(
                    app, IdCommand("input", app.input.service, self.instances), self._first_id, recorder
                )
            self._sending = tasks.create_task(self._input.send_until(self._stop))
            connected.set()

    async def _restart_ended_instances(self) -> None:
        """Do what a supervisor would. A service may end on an error, and rely on that."""
        while True:
            await asyncio.sleep(WATCH_EVERY_S)
            async with self._has_fault:
                for instance in await self.instances.ended():
                    self._ends[instance] += 1
                    if self._ends[instance] >= EARLY_ENDS_MAX and not self._is_ready:
                        raise ChaosError(
                            f"{instance} exited before any fault was injected: {await self._last_lines(instance)}"
                        )
                    if self._ends[instance] == 1:
                        self._warn(f"{instance} exited unexpectedly at {self._recorder.now():.0f} s and was restarted.")
                    await self.instances.perform("start", instance)

    async def _obstacle(self) -> str:
        """Return the most likely reason why the warm-up has not ended."""
        ledger, query = self.ledger, self._query
        failures = self._input.failure, self._topic_results.failure, query.command.failure if query else ""
        if failure := next(filter(None, (*failures, self._topic_results.without_id)), ""):
            return failure
        if ledger.probes < PROBES_MIN:
            return (
                f"only {counted(ledger.probes, 'input was', 'inputs were')} accepted, and the test needs {PROBES_MIN}"
            )
        if ledger.results and ledger.results.keys().isdisjoint(ledger.inputs):
            return (
                f"its results have ids such as {min(ledger.results)!r}, but its inputs such as {min(ledger.inputs)!r}"
            )
        if ledger.results and not ledger.finished:
            return f"no input has {counted(self._results.per_input, 'result')}: correct `per_input`"
        if self._topic_results.dead_letter_without_id:
            return f"inputs have no result, and {self._topic_results.dead_letter_without_id}"
        what = f"input of partition {min(ledger.partitions_behind(0))}" if ledger.finished else "input"
        hint = "" if ledger.finished or self._app.input else " (for Avro or Protobuf inputs, use an `input` command)"
        return f"no {what} has a result{hint}; {await self._last_lines(self.instances.names[0])}"

    async def _last_lines(self, instance: str) -> str:
        lines = [line.text[:LINE_MAX] for line in await self.instances.log_lines(instance)][-LAST_LINES:]
        return (
            "\n  ".join([f"the last lines of {instance} are", *lines]) if lines else f"{instance} has printed nothing"
        )

    async def _catch_up(self, probes: int) -> bool:
        """Wait until this many inputs were accepted since the last fault, and each partition has finished one of them.

        Returns False if the inputs, or a partition that is behind, have made no progress for the timeout.
        """
        began, since = self._recorder.now(), self.ledger.faults_ended_at

        def deadline() -> float | None:
            ledger = self.ledger
            times = [max(began, ledger.progress_at.get(partition, 0)) for partition in ledger.partitions_behind(since)]
            times += [began] * (ledger.probes < probes)
            return min(times) + self._timeout_s if times else None

        await wait_while(lambda: self._recorder.now() < (deadline() or 0), float("inf"), self._recorder)
        return deadline() is None

    async def wait_for_recovery(self) -> bool:
        self._has_stalled = self._has_stalled or not await self._catch_up(1)
        if self._has_stalled:
            self._warn(
                f"The service had not recovered after {self._timeout_s:g} s, so no further fault was injected. If it "
                "needs longer, raise `recovery_seconds` in [guarantees]."
            )
        return not self._has_stalled

    async def read_acks_counts(self) -> None:
        await record_acks_counts(self._target, self._result_topics, self._recorder)

    async def wait_for_moment(self, moment: FaultMoment) -> bool:
        obstacle, is_too_fast = "the service's group is unknown", False
        if self.group or moment == "during work":
            try:
                if await self._keep_backlog_until(moment):
                    return True
                obstacle = f"for {MOMENT_WAIT_S[moment]:g} s, {USUAL_OBSTACLES[moment]}"
                is_too_fast = self._has_kept_up
            except ClientError as error:
                obstacle = f"the offsets of {self.group} were not read: {error}"
        self._warn_of_miss(moment, f"a fault could not be timed to come {moment}: {obstacle}")
        if moment == "after a commit":
            advice = NO_COMMIT if self.group else NO_GROUP
            self._recorder.record(KillAimed(self._recorder.now(), "too fast" if is_too_fast else "missed", advice))
            self._should_aim_again = bool(self.group) and not is_too_fast
        return False

    def should_aim_again(self) -> bool:
        return self._should_aim_again

    async def _keep_backlog_until(self, moment: FaultMoment) -> bool:
        committed, commits, self._has_kept_up = await self._committed(), 0, False
        self._backlog_began = self._recorder.now()
        while self._recorder.now() < self._backlog_began + MOMENT_WAIT_S[moment]:
            before = self._backlog()
            missing = before.missing_inputs(self._input.unanswered, is_deep=moment == "after a commit")
            await self._input.send_burst(missing)
            earlier, committed = committed, await self._committed()
            backlog = self._backlog()
            self._has_kept_up = backlog.has_kept_up()
            if moment == "during work" and backlog.is_at_work():
                return True
            if moment == "after a commit" and committed != earlier and backlog.is_commit_far_ahead(committed):
                return True
            if moment == "after a commit" and backlog.is_after_commit(earlier, committed):
                commits += 1
                if commits > SKIPPED_COMMITS or self._recorder.now() > self._backlog_began + SKIP_COMMITS_S:
                    return True
            if moment == "before a commit" and before.is_before_commit(committed):
                return True
            await self._look_again(LOOK_EVERY_S)
        return False

    def _backlog(self) -> Backlog:
        return Backlog(self.ledger, self._backlog_began, self._recorder.now())

    async def _committed(self) -> dict[int, int]:
        if not self.group or self._app.input:
            return {}
        return await self._reader.committed(self.group, self._partitions[self._app.topics[0]])

    async def build_backlog(self) -> None:
        while self._burst < self._input.burst_max:
            began = self._recorder.now()
            await self._input.send_burst(self._burst)
            # A backlog that the service has not fetched yet would prove nothing.
            deadline = self._recorder.now() + FIRST_RESULT_S
            while not self.ledger.has_finished_input_since(began) and self._recorder.now() < deadline:
                await self._look_again(LOOK_EVERY_S)
            await self._look_again(BACKLOG_S)
            if self.ledger.is_half_left(began, self._input.unanswered):
                return
            self._burst *= 2
        # No burst outlasts the start of a fault, so inputs must keep coming while it begins.
        accepted = self.ledger.probes + FIRST_BURST
        self._stream_until = self._recorder.now() + STREAM_START_S + STREAM_S
        if self._streaming is None or self._streaming.done():
            self._streaming = self._tasks.create_task(self._stream())
        await wait_while(lambda: self.ledger.probes < accepted, STREAM_START_S, self._recorder)
        await self._look_again(BACKLOG_S)
        self._stream_until = self._recorder.now() + STREAM_S
        await self._input.send_burst(STREAM_STEP)

    async def _stream(self) -> None:
        while self._recorder.now() < self._stream_until:
            await self._input.send_burst(STREAM_STEP)
            await asyncio.sleep(LOOK_EVERY_S)

    async def _look_again(self, after_s: float) -> None:
        await asyncio.sleep(after_s)
        if self._query is not None:
            await self._query.refresh()

    def next_instances(self, rng: random.Random, moment: FaultMoment | None) -> tuple[str, ...]:
        if moment:
            return self.instances.names
        # They take turns: the last one may still be starting, while the others do its work.
        names = self.instances.names
        self._victims = self._victims or rng.sample(names, len(names))
        count = self._idle_instances() + 1
        chosen, self._victims = self._victims[:count], self._victims[count:] + self._victims[:count]
        return tuple(sorted(chosen))

    def _idle_instances(self) -> int:
        """Return how many instances can have no partition with inputs. The test cannot know which, so a fault hits one
        more than that.
        """
        return 0 if self._app.input else max(0, len(self.instances.names) - len(self.ledger.progress_at))

    async def apply_fault(
        self, kind: str, instances: Sequence[str], injection: Injection, moment: FaultMoment | None
    ) -> str:
        began, count = self._recorder.now(), len(self.ledger.waiting) + self._input.unanswered
        evidence = f"{counted(count, 'input was', 'inputs were')} in flight"
        silence_s = max(injection.seconds, self._app.session_timeout_seconds + SESSION_MARGIN_S)
        async with self._has_fault:
            # An instance that has ended by itself cannot get a fault.
            await self._perform("start", [name for name in await self.instances.ended() if name in instances])
            if kind == "isolate":
                try:
                    is_cut = await self._cut_off(instances, is_cut=True)
                    await injection.hold(silence_s)
                finally:
                    await self._cut_off(instances, is_cut=False)
                return f"{evidence}, and connections to the nodes timed out" if is_cut else ""
            begin, end = ACTIONS[kind]
            try:
                await self._perform(begin, instances)
                await injection.hold(silence_s if kind == "pause" else injection.seconds)
                if moment and await self._has_landed(moment, began):
                    evidence += f"; the fault was injected {moment}"
            finally:
                await self._perform(end, instances)
            return evidence

    async def _has_landed(self, moment: FaultMoment, killed_at: float) -> bool:
        """Return whether a fault has met its moment, while the instances are down. They may have been faster."""
        await self._look_again(0)
        reason = ""
        if moment == "after a commit":
            if any(self._backlog_began <= sent.start <= killed_at for sent in self.ledger.waiting.values()):
                attempt = KillAimed(self._recorder.now(), "landed")
            else:
                attempt = KillAimed(self._recorder.now(), "too fast" if self._has_kept_up else "missed", LATE_KILL)
                reason = "the service had finished its backlog by then"
            self._recorder.record(attempt)
            self._should_aim_again = bool(reason)
        elif moment == "before a commit":
            try:
                if not self._backlog().is_before_commit(await self._committed()):
                    reason = "all results were committed by then"
            except ClientError as error:
                reason = f"the offsets of {self.group} were not read: {error}"
        if reason:
            self._warn_of_miss(moment, f"a kill may have missed the moment {moment}: {reason}")
        return not reason

    def _warn_of_miss(self, moment: FaultMoment, miss: str) -> None:
        # The verdict itself has the advice for a kill after a commit.
        advice = (EARLY_COMMIT if self.group else NO_GROUP) if moment == "before a commit" else ""
        self._warn(f"At {self._recorder.now():.0f} s, {miss}. {advice}".rstrip())

    async def fail_sends(self, injection: Injection) -> str:
        """Kill the nodes. Paused ones would later append the requests in their sockets, and so hide a loss.

        A consumer gets no work during the outage, and could finish its backlog while the kills take effect. So the
        instances are paused until the nodes are down, and a last burst answers the fetches that they have left open.
        Requests of an input command need none of this, because they still reach the service.
        """
        async with self._has_fault, AsyncExitStack() as outage, AsyncExitStack() as paused:
            await self._perform("start", await self.instances.ended())
            if isinstance(self._input, RecordInput):
                paused.push_async_callback(self._perform, "resume", self.instances.names)
                await self._perform("pause", self.instances.names)
                self._members_before_outage = await self._members()
                # The test's own sends must not time out: their duplicates would be blamed on the service.
                await outage.enter_async_context(self._input.suspended)
                self._stream_until = 0
                await self._input.send_burst(FIRST_BURST)
                await wait_while(lambda: self._input.unanswered, FIRST_RESULT_S, self._recorder)
            evidence = await ProcessFault("kill", "start").take_out(injection, when_down=paused.aclose)
        return evidence and f"{evidence}, to make the service's sends fail"

    async def _members(self) -> set[str] | None:
        """Return the member ids of the service's group, or None if they are unknown."""
        try:
            return await self._reader.members(self.group) if self.group else None
        except ClientError as error:
            self._warn(f"The members of {self.group} were not read: {error}.")
            return None

    async def _has_kept_members(self) -> bool:
        """Call this after the service has caught up. Until then, the group may still list members that are gone."""
        before = self._members_before_outage
        return before is not None and (after := await self._members()) is not None and before <= after

    async def _perform(self, action: Action, instances: Sequence[str]) -> None:
        await run_to_their_ends(self.instances.perform(action, name) for name in instances)

    async def _cut_off(self, instances: Sequence[str], *, is_cut: bool) -> bool:
        containers = self.instances
        assert isinstance(containers, ContainerInstances)
        return all(await run_to_their_ends(containers.cut_off(name, is_cut=is_cut) for name in instances))

    async def finish_app(self) -> None:
        """Send the probes, wait for the last results, and record the end. Raises OttlaError."""
        self._has_stalled = self._has_stalled or not await self._catch_up(PROBES_MIN)
        if self._streaming is not None:
            await wait_for_futures([self._streaming])
        self._stop.set()
        await wait_for_futures([self._sending])
        if self.ledger.probes < PROBES_MIN and not self.ledger.waiting:
            raise ChaosError(f"after the last fault, {self._input.failure or 'too few inputs were accepted'}")
        committed = await self._wait_for_quiet_period()
        await self.read_acks_counts()
        if self._topic_results.without_id:
            self._warn(f"Some results were ignored: {self._topic_results.without_id}.")
        if self._topic_results.dead_letter_without_id and self.ledger.waiting:
            self._warn(f"A missing input may be a dead letter: {self._topic_results.dead_letter_without_id}.")
        has_kept_members = await self._has_kept_members()
        self._recorder.record(AppFinished(self._recorder.now(), committed=committed, has_kept_members=has_kept_members))
        self._running.cancel()

    async def _wait_for_quiet_period(self) -> dict[int, int]:
        """Wait until no input waits, or none has finished for long enough. Returns the group's earlier offsets."""
        recorder, app = self._recorder, self._app

        def progress_at() -> float:
            return max(self.ledger.progress_at.values(), default=0)

        def is_open(since: float) -> bool:
            return progress_at() <= since and bool(self.ledger.waiting or app.promise == "exactly-once")

        while True:
            since, committed = recorder.now(), await self._committed()
            # A service may commit at once, and publish its results only now and then.
            usual_delay_s = DELAY_FACTOR * self.ledger.longest_wait_s if self.ledger.waiting else 0
            await wait_while(partial(is_open, since), max(app.quiet_s, usual_delay_s), recorder)
            await self._topic_results.read_to_end(self._timeout_s)
            if self._query is not None:
                await self._query.read_to_end(self._timeout_s)
            if progress_at() <= since:
                are_passed = len(self.ledger.passed(committed)) == len(self.ledger.waiting)
                if are_passed or self._has_stalled or recorder.now() > progress_at() + self._timeout_s:
                    return committed

    async def close(self) -> list[str]:
        """Record the logs of the instances, and leave them as they were. Returns what could not be undone."""
        for instance in self.instances.names:
            try:
                lines, now = await self.instances.log_lines(instance), self._recorder.now()
            except ChaosError as error:
                self._warn(f"Some log lines are missing from the report: {error}.")
                continue
            for age_s, text in lines:
                self._recorder.record(AppLogged(round(min(now, max(0, now - age_s)), 3), instance, text[:LINE_MAX]))
        try:
            await self.instances.close()
        except ChaosError as error:
            return [str(error)]
        return []
