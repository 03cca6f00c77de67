"""PublishAtomicConditional changes a key together with its jobs and timers, or does nothing."""

import asyncio
from contextlib import asynccontextmanager
from itertools import islice
from unittest.mock import patch

import pytest

from ottla.cluster.messaging.delays.state_machine import KNOWN_MS
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.security.caller import THIS_BROKER
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.simulator.cluster import until
from ottla.storage.producers.request_ids import KEPT_MS
from ottla.v1 import messaging_pb2 as pb
from tests.cluster.security.authorization.secured import allow, deny
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.delays import at, create_delays_topic
from tests.simulation.messages.keys import get, keys_in, publish_of, status_or, value_of
from tests.simulation.messages.readers import stub_of
from tests.simulation.transactions.clients import PARTITIONS, transaction_cluster
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

KEY, NEIGHBOUR = islice(keys_in(0, PARTITIONS), 2)
JOBS, DELAY_MS = "jobs", 3000


@asynccontextmanager
async def shop(seed=1):
    async with transaction_cluster(seed) as cluster:
        await cluster.create({}, JOBS)
        await create_delays_topic(cluster)
        yield cluster


def change(name, cursor, key=KEY):
    """Return a request whose id is `name`. It sets a key to that, with a job and a timer."""
    others = [publish_of(JOBS, key, f"job {name}"), publish_of(JOBS, key, f"timer {name}", delay_ms=DELAY_MS)]
    publish = publish_of(TOPIC, key, name)
    return pb.PublishAtomicConditionalRequest(publish=publish, cursor=cursor, others=others, request_id=name)


async def send(cluster, request, node=3, timeout=20):
    return await status_or(stub_of(cluster, node).PublishAtomicConditional(request, timeout=timeout))


async def cursor_of(cluster, key=KEY, node=3):
    return (await get(cluster, key, node)).cursor


async def all_jobs(cluster):
    """Return the jobs once no transaction is open and every timer is due."""
    await cluster.until_stable()
    await asyncio.sleep(DELAY_MS / 1000)

    def is_done():
        shards = [shard for broker in cluster.brokers() for shard in broker.messaging.delay_leader.runtime.served()]
        return shards and all(shard.is_loaded and not shard.machine.waiting for shard in shards)

    await until(is_done, 30, "the timers")
    return sorted((await cluster.read(JOBS)).values())


async def test_of_two_changes_from_one_state_one_happens_with_its_job_and_its_timer():
    async with shop() as cluster:
        cursor = await cursor_of(cluster)
        answers = dict(zip("ab", await asyncio.gather(*(send(cluster, change(n, cursor)) for n in "ab")), strict=True))
        winner = await value_of(cluster, KEY)
        response, refusal = answers.pop(winner), *answers.values()
        assert refusal.startswith(f"ABORTED: the key {KEY!r} was written")
        assert [other.records[0].offset >= 0 for other in response.others] == [True, False]
        listed = await stub_of(cluster, 1).ListScheduled(pb.ListScheduledRequest(topic=JOBS, text=True))
        assert [each.record.value_text for each in listed.records] == [f"timer {winner}"]
        assert await send(cluster, change(winner, cursor), node=1) == response
        assert await send(cluster, change(winner, await cursor_of(cluster)), node=2) == response
        assert await all_jobs(cluster) == [f"job {winner}", f"timer {winner}"]


async def test_changes_of_different_keys_never_abort_each_other_and_conflicts_use_up_no_producer_ids():
    async with shop() as cluster:
        keys = list(islice(keys_in(0, PARTITIONS), 20))
        cursors = await asyncio.gather(*(cursor_of(cluster, key) for key in keys))
        requests = [change(key, cursor, key) for key, cursor in zip(keys, cursors, strict=True)]
        answers = await asyncio.gather(*(send(cluster, request, 1 + n % 3) for n, request in enumerate(requests)))
        assert not [answer for answer in answers if isinstance(answer, str)]
        await cluster.until_stable()
        producers = cluster.replica().log.state.producers.count
        for number in range(30):
            assert (await send(cluster, change(f"late {number}", cursors[0]))).startswith("ABORTED")
        assert cluster.replica().log.state.producers.count == producers
        assert len(await all_jobs(cluster)) == 2 * len(keys)


async def test_a_timer_whose_transaction_cannot_be_verified_holds_up_no_other():
    async with shop() as cluster:
        service, stuck = cluster.leader(DELAYS_TOPIC).transactions.service, asyncio.Event()
        verify, requests = (
            service._verify,
            [change(key, await cursor_of(cluster, key), key) for key in (KEY, NEIGHBOUR)],
        )

        async def verify_others(transactional_id, verify_only, producer, partitions):
            if partitions[0][0] == DELAYS_TOPIC and not first:
                first.append(transactional_id)
                stuck.set()
            if partitions[0][0] == DELAYS_TOPIC and transactional_id in first:
                raise PeerGoneError("its coordinator is down")
            return await verify(transactional_id, verify_only, producer, partitions)

        first = []
        with patch.object(service, "_verify", verify_others):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(send(cluster, requests[0], timeout=3))
                await stuck.wait()
                assert not isinstance(await send(cluster, requests[1], timeout=3), str)


async def test_other_records_of_the_same_partition_have_no_condition_and_each_timer_has_its_own_time():
    async with shop() as cluster:
        request = change("a", await cursor_of(cluster))
        await cluster.write("since the cursor", key=NEIGHBOUR)
        request.others.append(publish_of(TOPIC, NEIGHBOUR, "beside it"))
        request.others.append(publish_of(JOBS, KEY, "overdue", deliver_at=at(1000)))
        request.others.append(publish_of(JOBS, KEY, "sooner", delay_ms=DELAY_MS // 2))
        response = await send(cluster, request)
        assert [other.records[0].offset for other in (response.published, *response.others)] == [1, 0, -1, 2, -1, -1]
        await all_jobs(cluster)
        assert list((await cluster.read(JOBS)).values()) == ["job a", "overdue", "sooner", "timer a"]


async def test_while_clocks_differ_a_timer_gets_no_timestamp_that_its_topic_will_refuse():
    async with shop() as cluster:
        request, clock, day_ms = change("a", await cursor_of(cluster)), cluster.node(3).broker.clock, 86_400_000
        for publish in (request.publish, request.others[0]):
            publish.records[0].timestamp_ms = cluster.wall_ms()
        with patch.multiple(clock, wall_ms=lambda: cluster.wall_ms() + day_ms, earliest_ms=cluster.wall_ms):
            assert not isinstance(await send(cluster, request), str)
        assert await all_jobs(cluster) == ["job a", "timer a"]


async def test_a_writer_that_dies_holds_up_only_its_own_key_and_for_less_than_fifteen_seconds():
    async with shop() as cluster:
        node, loop = next(n for n in cluster.ids if n != cluster.leader(TOPIC).node_id), asyncio.get_running_loop()
        alive = next(n for n in cluster.ids if n != node)
        await send(cluster, change("first", await cursor_of(cluster)))
        request, appended = change("lost", await cursor_of(cluster)), asyncio.Event()

        async def never_end(*_):
            appended.set()
            await asyncio.Event().wait()

        with patch.object(cluster.node(node).broker.messaging.atomic_publish._end, "call_target", never_end):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(send(cluster, request, node))
                await appended.wait()
                await cluster.kill(node)
        died_s = loop.time()
        neighbour = change("neighbour", await cursor_of(cluster, NEIGHBOUR, alive), NEIGHBOUR)
        assert not isinstance(await send(cluster, neighbour, alive), str)
        assert await value_of(cluster, NEIGHBOUR, alive) == "neighbour"
        assert loop.time() < died_s + 2
        assert await value_of(cluster, KEY, alive) == "first"
        assert (await send(cluster, request, alive)).startswith("ABORTED")
        assert not isinstance(await send(cluster, change("next", await cursor_of(cluster, node=alive)), alive), str)
        assert loop.time() < died_s + 15
        names = "first", "neighbour", "next"
        assert await all_jobs(cluster) == [f"{kind} {name}" for kind in ("job", "timer") for name in names]


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(8))
async def test_whichever_node_crashes_a_change_has_exactly_its_job_and_its_timer(seed):
    async with shop(seed) as cluster:
        rng, loop, committed = cluster.stream("test"), asyncio.get_running_loop(), ["first", "second"]
        for name in committed:
            request = change(name, await cursor_of(cluster))
            began_s = loop.time()
            await send(cluster, request)
        took_s = loop.time() - began_s

        async def crash(node):
            await asyncio.sleep(rng.uniform(0, 1.3 * took_s))
            await cluster.cut_power(node)
            await cluster.start(node)

        for name in "abcde":
            node, request = rng.choice(cluster.ids), change(name, await cursor_of(cluster))
            await asyncio.gather(send(cluster, request, node, timeout=5), crash(rng.choice((node, *cluster.ids))))
            if rng.random() < 0.3:
                await cluster.until_stable()
            one, other = await asyncio.gather(*(send(cluster, request, node) for node in (1, 2)))
            if isinstance(one, str):
                assert one.startswith("ABORTED")
                assert other.startswith("ABORTED")
            else:
                assert one == other
                committed.append(name)
            assert await value_of(cluster, KEY) == committed[-1]
        assert await all_jobs(cluster) == sorted(f"{kind} {name}" for kind in ("job", "timer") for name in committed)


async def test_a_new_coordinator_of_delays_knows_which_timers_have_committed():
    async with shop() as cluster:
        await send(cluster, change("committed", await cursor_of(cluster)))
        refused = change("aborted", await cursor_of(cluster))
        await cluster.create({"cleanup.policy": "compact"}, "keyed")
        refused.others.add(topic="keyed").records.add(value=b"without a key")
        assert "only records with a key" in await send(cluster, refused)
        await cluster.restart(cluster.leader(DELAYS_TOPIC))
        assert await all_jobs(cluster) == ["job committed", "timer committed"]
        assert await value_of(cluster, KEY) == "committed"


@pytest.mark.level("nightly")
async def test_a_repeat_that_the_coordinator_has_forgotten_is_not_told_that_nothing_was_stored():
    async with shop() as cluster:
        request = change("a", await cursor_of(cluster))
        response = await send(cluster, request)
        await asyncio.sleep(KNOWN_MS / 1000 + 1)
        assert await send(cluster, request) == response
        await asyncio.sleep((KEPT_MS - KNOWN_MS) / 1000 + 60)
        status = await send(cluster, request)
        assert status.startswith("FAILED_PRECONDITION")
        assert status.endswith("An earlier attempt may have been stored")


@pytest.mark.parametrize(
    ("denied", "topic"), [(Operation.READ, TOPIC), (Operation.WRITE, TOPIC), (Operation.WRITE, JOBS)]
)
async def test_the_caller_needs_to_read_the_key_and_to_write_every_topic(denied, topic):
    async with transaction_cluster(authorizer_class_name="standard", allow_everyone_if_no_acl_found=True) as cluster:
        await cluster.create({}, JOBS)
        request = change("a", await cursor_of(cluster))
        del request.others[0]
        acls = [
            allow(Operation.ALL, ResourceKind.TOPIC, topic, "User:*"),
            deny(denied, ResourceKind.TOPIC, topic, "User:*"),
        ]
        await cluster.node(3).broker.acls.create_acls(THIS_BROKER, acls, 5)
        assert f"may not {denied.name} topic {topic!r}" in await send(cluster, request)


async def test_a_wrong_request_is_refused_before_it_begins_a_transaction():
    async with shop() as cluster:
        cursor = await cursor_of(cluster)
        for spoil, expected in (
            (lambda sent: sent.ClearField("request_id"), "the request has no id"),
            (lambda sent: sent.ClearField("cursor"), "the request has no cursor"),
            (lambda sent: sent.publish.MergeFrom(pb.PublishRequest(delay_ms=1)), "cannot be delayed"),
            (
                lambda sent: sent.publish.MergeFrom(pb.PublishRequest(request_id="a")),
                "publish has a request id: move it",
            ),
            (lambda sent: sent.others[1].MergeFrom(pb.PublishRequest(request_id="a")), "others[1] has a request id"),
            (lambda sent: sent.others[1].MergeFrom(pb.PublishRequest(topic="none")), "there is no topic 'none'"),
            (lambda sent: sent.others[1].MergeFrom(pb.PublishRequest(delay_ms=-1)), "delay_ms is -1"),
            (lambda sent: sent.publish.records.add(key_text=NEIGHBOUR), "this request needs the key"),
            (
                lambda sent: sent.publish.MergeFrom(pb.PublishRequest(partition=1)),
                "use the partition that Get has returned",
            ),
            (lambda sent: sent.others.extend([sent.others[0]] * 998), "has 1000 others"),
        ):
            spoil(request := change("a", cursor))
            assert expected in await send(cluster, request)
        assert cluster.replica().log.log_end_offset == 0
