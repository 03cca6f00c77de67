"""All views of a queue say the same about its jobs, and that is what its workers have done."""

import asyncio
import re
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import astuple, replace

import ottla
from ottla import Admin
from ottla.cli.console import top_screen
from ottla.cli.groups_output import as_json, print_group
from ottla.client.group_diagnosis import diagnose
from ottla.client.group_survey import survey
from ottla.client.maintenance.group_reset import ResetTarget, commit_reset, plan_reset, require_inactive
from ottla.client.offset_reset import OffsetResetError, Scenario
from ottla.cluster.console.history.sampler import NodeSampler
from ottla.cluster.console.views import state_survey
from ottla.cluster.listeners.grpc.handlers.groups.queues import GrpcQueues
from ottla.cluster.metrics import dead_letter_counts, exporter_names, stored_retries
from ottla.cluster.metrics.positions import STUCK_S
from ottla.cluster.metrics.reports import Reporter
from ottla.retries.core.dead_letter_records import FailureReason, RecordOrigin, dead_letter_headers
from ottla.retries.core.open_numbers import FIRST_PIECE
from ottla.retries.core.partition_work import CALLS_MAX
from ottla.retries.core.retry_log_state import RetryLogState
from ottla.retries.core.source_progress import SPANS_MAX
from ottla.storage.errors import LogOfflineError
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.console_sources import console_sources
from tests.simulation.messages.queues import GROUP, job_queue, next_records
from tests.simulation.messages.test_deleted_jobs import recreate
from tests.simulation.messages.test_leases import LONG_MS, change_coordinator, coordinator, until_idle
from tests.support.callers import ANYBODY
from tests.support.listeners import publish_handler

pytestmark = [pytest.mark.virtual_time, pytest.mark.usefixtures("without_threads")]

METRICS = ("ready", "in_progress", "retries", "oldest_job_age_seconds", "dead_letters")


class Views:
    """Looks at a queue with `ottla groups describe`, the metrics and the console."""

    def __init__(self, queue, admin, sources):
        self.cluster, self.admin, self._sources = queue.cluster, admin, sources

    async def described(self):
        return await survey(self.admin, GROUP, self.cluster.wall_ms())

    async def summary(self):
        state = await self._sources.survey.current_state()
        return (await self._sources.groups.groups_of(state, self._sources.rights_of(ANYBODY)))[GROUP].summary

    async def figures(self):
        """Return the figures in the order of METRICS, and the lag, after checking that all views agree."""
        await asyncio.sleep(1)
        group, summary = await self.described(), await self.summary()
        families = await exporter_names.families(await self.cluster.brokers()[0].survey.collect_facts())
        metrics = {family.name: value for family in families for labels, value, *_ in family.samples if GROUP in labels}
        shown = (*astuple(group.queue.figures), group.queue.dead_letters, group.known_lag)
        scraped = [metrics.get(f"ottla_consumergroup_{name}") for name in METRICS]
        assert (*scraped, metrics.get("kafka_consumergroup_lag")) == pytest.approx(shown, abs=0.9)
        assert (*astuple(summary.queue), summary.dead_letters, summary.lag) == pytest.approx(shown, abs=0.9)
        return shown

    async def is_stuck(self):
        """Return whether the group is stuck, after checking that all views agree."""
        families = await exporter_names.families(await self.cluster.brokers()[0].survey.collect_facts())
        (metric,) = (family for family in families if family.name == "ottla_consumergroup_stuck")
        is_stuck = (await self.summary()).stuck
        assert [value for labels, value, *_ in metric.samples if GROUP in labels] == [is_stuck]
        assert ("is stuck" in str(diagnose(await self.described()))) == is_stuck
        return is_stuck

    async def reset(self, scenario, number=0):
        """Reset the group once it is idle, and return the effect of the plan."""
        target = ResetTarget(scenario, {TOPIC: [0]}, number)
        (move,) = moves = await plan_reset(self.admin, connect_clients(self.cluster), GROUP, target)
        await commit_reset(self.admin, GROUP, moves)
        return move.effect

    async def counts(self):
        """Return ready, in progress, retries and dead letters."""
        ready, in_progress, retries, _, dead_letters, _ = await self.figures()
        return ready, in_progress, retries, dead_letters


@asynccontextmanager
async def watched(*published):
    async with job_queue(*published) as queue:
        cluster = queue.cluster
        broker = next(broker for broker in cluster.brokers() if not broker.coordinators.has(GROUP))
        async with console_sources(cluster, broker) as sources, Admin(connect_clients(cluster)) as admin:
            yield queue, Views(queue, admin, sources)


async def test_jobs_that_are_finished_behind_a_slow_one_are_no_lag(capsys, monkeypatch):
    monkeypatch.setattr(state_survey, "TREND_S", 5)
    async with watched() as (queue, views):
        await queue.publish("slow", key="order-7")
        await queue.publish(*map(str, range(199)))
        slow = await queue.pull(max_records=1, ack_deadline_ms=LONG_MS)
        assert len(await queue.work(max_wait_ms=1000)) == 199
        await asyncio.sleep(20)
        assert await views.figures() == (0, 1, 0, pytest.approx(23, abs=2), 0, 1)
        assert not (await views.summary()).stuck
        group = await views.described()
        assert [partition.offset_lag for partition in group.partitions] == [200], "as Kafka's tools show it"
        assert diagnose(group) == ["The group is consuming: 0 jobs are ready, 1 in progress."]
        (job,) = as_json(group, [])["queue"]["jobs"]
        assert job.pop("time_left_ms") == pytest.approx(LONG_MS - 23_000, abs=2000)
        worker = {"principal": ANYBODY.principal, "host": ANYBODY.host}
        assert job == {"topic": TOPIC, "partition": 0, "offset": 0, "key": "order-7", "delivery": 1, **worker}
        capsys.readouterr()
        print_group(group, [], "offsets", verbose=False)
        assert re.search(
            rf"\n0 +1 +0 +0 +2\d s\n.*\n{TOPIC} +0 +0 +order-7 +1 .* 7\d s\n", capsys.readouterr().out, re.DOTALL
        )
        await queue.ack(slow)
        assert await views.figures() == (0, 0, 0, 0, 0, 0)


async def test_slow_jobs_within_their_deadlines_do_not_make_a_group_stuck():
    async with watched("slow", "slower", "ready") as (queue, views):
        assert len(await queue.pull(max_records=2, ack_deadline_ms=LONG_MS)) == 2
        await asyncio.sleep(STUCK_S + 10)
        assert (await views.counts(), await views.is_stuck()) == ((1, 2, 0, 0), False)


async def test_jobs_behind_a_retry_do_not_make_a_group_stuck():
    async with watched() as (queue, views):
        await queue.publish("fails", "behind", key="k")
        await queue.nack(await queue.pull(), delay_ms=3_600_000)
        for _ in range(3):
            assert not await queue.pull()
        assert (await views.counts(), await views.is_stuck()) == ((1, 0, 1, 0), False)


async def test_a_handler_that_hangs_is_stuck_once_it_holds_up_a_job():
    release = asyncio.Event()
    async with watched() as (queue, views):
        app = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster))

        @app.listen(TOPIC)
        async def handle(job: str) -> None:
            await release.wait()

        await queue.publish("hangs", key="k")
        async with app:
            await asyncio.sleep(STUCK_S + 10)
            assert not await views.is_stuck()
            await queue.publish("behind", key="k")
            await asyncio.sleep(3)
            assert await views.is_stuck()
            release.set()
            await asyncio.sleep(3)
            assert not await views.is_stuck()


@pytest.mark.parametrize("has_samples", [True, False])
async def test_a_consumer_is_stuck_when_a_record_has_waited_for_half_a_minute(has_samples, monkeypatch):
    if not has_samples:
        monkeypatch.setattr(NodeSampler, "sample_at", lambda *_: [])
    async with watched() as (queue, views):
        bootstrap = connect_clients(queue.cluster)
        async with ottla.Consumer(bootstrap, group_id=GROUP, enable_auto_commit=False) as consumer:
            await consumer.subscribe([TOPIC])
            await queue.publish("read")
            await anext(aiter(consumer))
            await consumer.commit()
            await asyncio.sleep(STUCK_S + 10)
            await queue.publish("unread")
            for expected in (False, True):
                await asyncio.sleep(STUCK_S * 2 / 3)
                if has_samples:
                    await consumer.commit({(TOPIC, 0): 1})
                assert await views.is_stuck() == expected
        await asyncio.sleep(3)
        assert not await views.is_stuck(), "a group without members was stopped"


async def stopped_with_mixed_jobs(queue):
    """Leave the jobs 0 and 6 unfinished, 2 and 5 as retries, 4 as a dead letter, and 1, 3 and 7 finished."""
    jobs = await queue.pull(max_records=8, ack_deadline_ms=5000)
    await queue.nack([jobs[2], jobs[5]], delay_ms=3_600_000)
    await queue.nack([jobs[4]], reject=True)
    await queue.ack([jobs[1], jobs[3], jobs[7]])
    await until_idle(queue)
    return jobs


@pytest.mark.parametrize(
    ("resets", "effect", "delivered"),
    [
        ([(Scenario.CURRENT,)], (0, 0, 2), "06"),
        ([(Scenario.SHIFT, 1)], (1, 0, 2), "6"),
        ([(Scenario.OFFSET, 3), (Scenario.CURRENT,)], (0, 0, 2), "6"),
        ([(Scenario.LATEST,)], (2, 0, 2), ""),
        ([(Scenario.EARLIEST,)], (0, 4, 0), "01234567"),
        ([(Scenario.OFFSET, 0)], (0, 4, 0), "01234567"),
        ([(Scenario.LATEST,), (Scenario.OFFSET, 3)], (0, 4, 1), "34567"),
        ([(Scenario.EARLIEST,), (Scenario.SHIFT, 3)], (2, 0, 1), "34567"),
    ],
)
async def test_a_reset_does_what_its_plan_says_and_the_figures_stay_right(resets, effect, delivered):
    async with watched(*"01234567") as (queue, views):
        before = await stopped_with_mixed_jobs(queue)
        assert [await views.reset(*reset) for reset in resets][-1] == effect
        ready, in_progress, retries, dead_letters = await views.counts()
        assert (ready, in_progress, dead_letters) == (len(delivered), 0, 1)
        assert retries == effect[2]
        assert await queue.settle(ack=[before[6].ack_id]) == [before[6].ack_id], "a reset ends all leases"
        assert "".join(sorted(await queue.work(max_wait_ms=8000))) == delivered
        assert await views.counts() == (0, 0, effect[2], 1)


@pytest.mark.parametrize(("offset", "counts"), [(0, (9, 0, 0, 1)), (8, (1, 0, 2, 1))])
async def test_a_queue_keeps_its_figures_after_a_reset_by_another_tool(offset, counts):
    async with watched(*"01234567") as (queue, views):
        await stopped_with_mixed_jobs(queue)
        committed = await views.admin.group_offsets(GROUP)
        await views.admin.alter_group_offsets(GROUP, dict.fromkeys(committed, 0) | {(TOPIC, 0): offset})
        await queue.publish("new")
        assert await views.counts() == counts


async def test_each_job_is_in_one_count_with_and_without_workers():
    async with watched(*"abcdefg") as (queue, views):
        stored, short, rejected, done, held = await queue.pull(max_records=5, ack_deadline_ms=LONG_MS)
        assert await views.counts() == (2, 5, 0, 0)
        await queue.nack([stored], delay_ms=3_600_000)
        await queue.nack([short], delay_ms=3000)
        await queue.nack([rejected], reject=True)
        await queue.ack([done])
        assert await views.counts() == (2, 1, 2, 1)
        *_, table = top_screen._tables(Mock(nodes=[], busiest_topics=[], slowest_groups=[await views.summary()]))
        assert [str(cell) for column in table.columns[:5] for cell in column.cells] == [GROUP, "2", "1", "2", "1"]
        await asyncio.sleep(4)
        assert await views.counts() == (3, 1, 1, 1), "a retry that is due is ready"
        await queue.ack([held])
        assert sorted(await queue.work(max_wait_ms=1000)) == ["b", "f", "g"]
        await until_idle(queue)
        await queue.publish("h")
        assert await views.figures() == (1, 0, 1, pytest.approx(40, abs=5), 1, 1), "the oldest is in the retry log"


async def redrive(queue):
    async with ottla.DeadLetters(GROUP, bootstrap=connect_clients(queue.cluster)) as dead_letters:
        assert await dead_letters.redrive(await dead_letters.find()) == 1


@pytest.mark.parametrize("has_owner", [True, False])
async def test_redriven_jobs_and_retries_that_are_due_are_ready(has_owner):
    async with watched("rejected", "later") as (queue, views):
        await queue.publish("soon", key="k")
        rejected, later, soon = await queue.pull(ack_deadline_ms=LONG_MS)
        await queue.publish("behind", key="k")
        await queue.nack([rejected], reject=True)
        await queue.nack([later], delay_ms=3_600_000)
        await queue.nack([soon], delay_ms=15_000 if has_owner else 50_000)
        if not has_owner:
            await until_idle(queue)
        assert await views.counts() == (1, 0, 2, 1), "a job behind a retry of its key is ready"
        await redrive(queue)
        assert await views.counts() == (2, 0, 2, 0)
        await asyncio.sleep(20)
        assert await views.counts() == (3, 0, 1, 0)
        assert has_owner or "3 jobs are ready. Start a worker." in diagnose(await views.described())[0]
        assert "no lag" not in str(diagnose(await views.described()))
        assert sorted(await queue.work(max_wait_ms=1000)) == ["behind", "rejected", "soon"]


async def test_many_dead_letters_are_a_lower_bound_and_their_history_is_not_read(monkeypatch):
    history = 4000
    monkeypatch.setattr(dead_letter_counts, "ENOUGH", 500)
    monkeypatch.setattr(dead_letter_counts, "BEHIND_MAX", history // 2)
    async with watched("first") as (queue, views):
        await queue.nack(await queue.pull(), reject=True)
        assert await views.counts() == (0, 0, 0, 1)
        headers = dead_letter_headers((), RecordOrigin(TOPIC, 0, 0, 0, GROUP), FailureReason("Rejected"))
        dead_letter = {"headers": [{"key": name, "value": value} for name, value in headers]}
        copies = pb.PublishRequest(topic=f"{GROUP}.dead-letters", records=[dead_letter] * 1000)
        with monkeypatch.context() as unwatched:
            unwatched.setattr(dead_letter_counts.DeadLetterCount, "read_more", AsyncMock(return_value=False))
            for _ in range(history // 1000):
                await publish_handler(queue.broker()).publish(ANYBODY, copies, 30)
        group = await views.described()
        assert 0 < group.queue.dead_letters < history
        assert re.search(r"at least [\d,]+ dead letters", str(diagnose(group)))
        await asyncio.sleep(2)
        assert (await views.summary()).may_have_more_dead_letters

        async with ottla.DeadLetters(GROUP, bootstrap=connect_clients(queue.cluster)) as dead_letters:
            assert await dead_letters.discard(range(1, history + 1)) == history
        await queue.publish("second")
        await queue.nack(await queue.pull(), reject=True)
        for broker in queue.cluster.brokers():
            broker.reporter.dead_letters._counts.clear()
        monkeypatch.setattr(dead_letter_counts, "read", read := Mock(wraps=dead_letter_counts.read))
        assert await views.counts() == (0, 0, 0, 2)
        assert not (await views.described()).queue.may_have_more_dead_letters
        assert read.call_count <= FIRST_PIECE


async def test_a_retry_log_that_could_not_be_read_is_counted_later(monkeypatch):
    async with watched("later") as (queue, views):
        await queue.nack(await queue.pull(), delay_ms=3_600_000)
        await until_idle(queue)
        with monkeypatch.context() as patch:
            patch.setattr(stored_retries, "read_without_blocking", Mock(side_effect=LogOfflineError("offline")))
            assert (await views.described()).queue.figures.retries is None
        await asyncio.sleep(stored_retries.REST_MS / 1000)
        assert await views.counts() == (0, 0, 1, 0)


async def test_a_retry_that_waits_for_a_busy_handler_is_ready():
    release = asyncio.Event()
    async with watched("fails", "dies") as (queue, views):
        app = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster))

        @app.listen(TOPIC, concurrency=1)
        async def handle(job: str) -> None:
            if job != "slow":
                raise ottla.RetryLater("20s") if job == "fails" else ottla.DeadLetter("no")
            await release.wait()

        await queue.publish("slow")
        async with app:
            await asyncio.sleep(5)
            assert await views.counts() == (0, 1, 1, 1)
            await redrive(queue)
            await asyncio.sleep(20)
            assert await views.counts() == (2, 1, 0, 0)
            release.set()


async def test_a_long_retry_log_is_counted_in_steps_and_only_when_it_rests(monkeypatch):
    replays = []
    monkeypatch.setattr(stored_retries, "BYTES_PER_REPORT", 1)
    monkeypatch.setattr(stored_retries, "READ_BYTES", 1)
    monkeypatch.setattr(stored_retries, "RetryLogState", lambda: replays.append(1) or RetryLogState())
    async with watched(*"abc") as (queue, views):
        for _ in range(3):
            await queue.nack(await queue.pull(max_records=1), delay_ms=3_600_000)
            await views.counts()
        assert not replays
        await until_idle(queue)
        seen = [(await views.described()).queue.figures.retries for _ in range(20)]
        assert (set(seen) - {None}, seen[-1], len(replays)) == ({3}, 3, 1)


@pytest.mark.parametrize("has_owner", [True, False])
async def test_the_jobs_of_a_deleted_topic_do_not_count_in_the_new_one(has_owner):
    async with watched(*"abcde") as (queue, views):
        done, retried, _ = await queue.pull(max_records=3, ack_deadline_ms=LONG_MS if has_owner else 1000)
        await queue.ack([done])
        await queue.nack([retried], delay_ms=3_600_000)
        if not has_owner:
            await until_idle(queue)
        await recreate(queue)
        await queue.publish("new")
        for _ in range(5):
            group = await views.described()
            ready, in_progress, retries, _ = astuple(group.queue.figures) if group.queue else [None] * 4
            assert (ready or 1, in_progress or 0, retries or 0) == (1, 0, 0)
            assert ready != 0
            assert not (group.queue and group.queue.jobs)
            assert {partition.lag for partition in group.partitions} <= {None, 1}
            await asyncio.sleep(1)


async def test_the_list_has_the_oldest_jobs_of_a_stream():
    async with watched(*map(str, range(50))) as (queue, views):
        async with queue.stream(max_outstanding_records=30) as line:
            records = await next_records(line)
            line.say(pb.ConsumeRequest(ack=[records[1].ack_id]))
            assert await views.counts() == (19, 30, 0, 0)
            listed = (await views.described()).queue.jobs
            assert [job.offset for job in listed] == [0, *range(2, CALLS_MAX + 1)]
            assert {(job.principal, job.host, job.time_left_ms) for job in listed} == {(*ANYBODY[:2], None)}
        assert await views.counts() == (49, 0, 0, 0)


async def test_handlers_report_their_calls_in_their_commits():
    release = asyncio.Event()
    async with watched() as (queue, views):
        app = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster))

        @app.listen(TOPIC, retry=ottla.Retry(backoff=ottla.Exponential("1h", "2h")))
        async def handle(job: str) -> None:
            if job == "slow":
                await release.wait()
            if job == "fails":
                raise ValueError(job)

        await queue.publish("fails", "done")
        await queue.publish("slow", "behind", key="k")
        async with app:
            await asyncio.sleep(5)
            assert await views.counts() == (1, 1, 1, 0)
            group = await views.described()
            host = group.members[0].host.lstrip("/")
            assert group.queue.jobs == ((TOPIC, 0, 2, b"k", 1, "", host, None),)
            release.set()
            assert await views.counts() == (0, 0, 1, 0)
        assert await views.counts() == (0, 0, 1, 0)


async def test_leases_are_unknown_until_the_next_coordinator_has_resumed_them(capsys):
    async with watched("a", "b") as (queue, views):
        (leased,) = await queue.pull(max_records=1, ack_deadline_ms=LONG_MS)
        await change_coordinator(queue, "move")
        assert await views.counts() == (None, None, None, 0)
        capsys.readouterr()
        print_group(await views.described(), [], "offsets", verbose=False)
        assert re.search(r"\nunknown +unknown +unknown +0 ", capsys.readouterr().out)
        assert not await queue.settle(extend=[leased.ack_id])
        assert await views.counts() == (1, 1, 0, 0)
        assert [job.principal for job in (await views.described()).queue.jobs] == [ANYBODY.principal]


async def test_the_jobs_of_a_node_that_reports_none_are_unknown(monkeypatch):
    report = Reporter.report

    async def of_earlier_release(reporter, only=None):
        return replace(await report(reporter), hosted={}, dead_letters={})

    async with watched("a", "b") as (queue, views):
        await queue.nack(await queue.pull(max_records=1), reject=True)
        await queue.pull(ack_deadline_ms=LONG_MS)
        assert await views.counts() == (0, 1, 0, 1)
        monkeypatch.setattr(Reporter, "report", of_earlier_release)
        group = await views.described()
        assert (*astuple(group.queue.figures)[:3], group.queue.dead_letters, group.lag) == (None, None, None, None, 1)
        assert f"The jobs in {TOPIC}-0 are unknown" in diagnose(group)[0]


async def test_keys_need_the_right_to_read_and_figures_the_right_to_describe():
    class Rights:
        enabled = True

        def __init__(self, *allowed):
            self.allowed = allowed

        def allows(self, _caller, request, _kind, name):
            return name == TOPIC and request in self.allowed

    async with job_queue() as queue:
        await queue.publish("a", key="k" * 1000)
        await queue.pull(ack_deadline_ms=LONG_MS)
        broker = coordinator(queue)
        reader, onlooker, stranger = [
            await GrpcQueues(broker.survey, broker.messaging.queues, rights).describe_queue(ANYBODY, GROUP)
            for rights in (Rights("DescribeQueue", "Read"), Rights("DescribeQueue"), Rights())
        ]
    assert [job.key for job in reader.jobs] == [b"k" * 256]
    assert [job.HasField("key") for job in onlooker.jobs] == [False]
    assert (onlooker.figures.in_progress, onlooker.HasField("dead_letters")) == (1, False)
    assert [field.name for field, _ in stranger.ListFields()] == ["pull_member_leaves_in_ms"]


@pytest.mark.parametrize(("deadline_ms", "wait_s"), [(LONG_MS, 100), (1000, 30)])
async def test_a_reset_says_how_long_to_wait_for_a_stopped_worker(deadline_ms, wait_s):
    async with watched("a") as (queue, views):
        await queue.pull(ack_deadline_ms=deadline_ms)
        with pytest.raises(OffsetResetError, match="its only member serves Pull") as refusal:
            await require_inactive(views.admin, GROUP)
        said_s = int(re.search(r"wait (\d+) s", str(refusal.value))[1])
        assert wait_s <= said_s <= wait_s + 2
        await asyncio.sleep(said_s)
        await require_inactive(views.admin, GROUP)


async def test_a_limit_that_holds_jobs_back_is_named_while_it_does():
    async with watched() as (queue, views):
        await queue.publish(*["slow", "fast"] * 400)
        async with queue.stream(order=pb.DELIVERY_ORDER_PIPELINED, max_outstanding_records=350) as line:
            slow = []
            while len(slow) <= SPANS_MAX:
                records = await next_records(line)
                slow += [each.ack_id for each in records if each.record.value_text == "slow"]
                line.say(pb.ConsumeRequest(ack=[each.ack_id for each in records if each.record.value_text == "fast"]))
            await asyncio.sleep(2)
            group = await views.described()
            assert diagnose(group)[0].startswith(
                f'{TOPIC}-0: the limit "ranges" keeps ready jobs from idle workers. Too'
            )
            assert as_json(group, [])["partitions"][0]["limit"] == "ranges"
            line.say(pb.ConsumeRequest(ack=slow))
            await asyncio.sleep(2)
            assert "limit" not in str(diagnose(await views.described()))


async def test_the_backlog_of_a_busy_key_stays_ready_in_the_retry_log():
    async with watched() as (queue, views):
        for _ in range(11):
            await queue.publish(*["x" * 100_000] * 9, key="busy")
        await queue.publish("other")
        await queue.pull(max_records=1, ack_deadline_ms=LONG_MS)
        await queue.ack(await queue.pull(max_records=1))
        assert await views.counts() == (98, 1, 0, 0)
        assert "the retry log has at least 98, which are no lag" in diagnose(await views.described())[0]
