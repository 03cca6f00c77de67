"""Three processes increment counters with `Table` through kills, pauses, compaction and lost answers."""

import json
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from typing import Any

import pytest

from ottla import sync

pytestmark = pytest.mark.level("nightly")

PROGRAM = """
import asyncio, collections, json, random, sys, ottla

from ottla.client.table.conditional_write import ConditionalWrite
attempt, outcomes = ConditionalWrite._attempt, collections.Counter()

async def lose_some_answers(write):
    published = await attempt(write)
    if random.random() < 0.02:
        outcomes["lost answers"] += 1
        raise ottla.NoBrokerError("the answer was lost")
    return published

async def count(table, stop):
    while not stop.done():
        key = random.choice("abc")
        try:
            await table.update(key.encode(), lambda count: b"%d" % (int(count or 0) + 1))
            outcomes["returned " + key] += 1
        except ottla.UnknownOutcomeError:
            outcomes["unknown " + key] += 1

async def main():
    stop = asyncio.ensure_future(asyncio.to_thread(sys.stdin.read))
    async with ottla.Table(*sys.argv[1:]) as table:
        await asyncio.gather(count(table, stop), count(table, stop))
    print(json.dumps(outcomes))

ConditionalWrite._attempt = lose_some_answers
asyncio.run(main())
"""


def test_counters_end_at_the_number_of_updates(ottla_cluster_factory: Any) -> None:
    settings = {"log.retention.check.interval.ms": "200"}
    with ottla_cluster_factory(processes=True, settings=settings) as cluster, ExitStack() as stack:
        configs = {"cleanup.policy": "compact", "segment.bytes": 4000, "min.cleanable.dirty.ratio": 0}
        topic = cluster.topic(partitions=2, configs=configs)
        table = stack.enter_context(sync.Table(topic, cluster.grpc))
        command = [sys.executable, "-c", PROGRAM, topic, cluster.grpc]
        programs = [subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) for _ in range(3)]
        for program in programs:
            stack.callback(program.kill)

        def wait_for_increments() -> None:
            goal = sum(map(int, table.values())) + 200
            cluster.wait_until(lambda: sum(map(int, table.values())) >= goal, timeout=60)

        for fault in (cluster.kill, cluster.pause):
            for node in cluster.nodes:
                wait_for_increments()
                with fault(node):
                    wait_for_increments()
        outcomes = Counter[str]()
        for program in programs:
            outcomes.update(json.loads(program.communicate(timeout=90)[0]))
        table.refresh()
        print(outcomes, dict(table.items()))
        for key in "abc":
            assert 0 <= int(table[key.encode()]) - outcomes[f"returned {key}"] <= outcomes[f"unknown {key}"]
        assert outcomes["lost answers"]
        assert len(cluster.read(topic)) < sum(map(int, table.values())) / 2, "the topic is compacted"
