"""Scrubs the nodes of a cluster, and lists the damage that they know of."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.errors import ClientError, NoBrokerError
from ottla.common.commands import command_line
from ottla.common.wording import named_nodes
from ottla.errors import OttlaError
from ottla.v1 import admin_pb2 as pb

POLL_S = 0.25
SILENT_MAX_S = 60.0
"""A node may restart during a scrub, and then continues it."""
REOPEN = "if no other replica leads, correct the cause and restart the node"
REPAIR_WAIT_S = 30.0


def _accept_loss(damaged: pb.DamagedRange) -> str:
    offsets = f"{damaged.first_offset}-{damaged.last_offset}"
    return command_line(
        "ottla cluster accept-loss {} --partition {} --offsets {}", damaged.topic, damaged.partition, offsets
    )


class DamageSurvey(NamedTuple):
    """The damage that the nodes know of."""

    ranges: list[tuple[int, pb.DamagedRange]]
    """With the id of the node."""
    unreadable_logs: list[tuple[int, str]]
    """The node, and why it cannot open a log."""
    silent: list[int]
    """The nodes that did not respond."""

    def problems(self) -> list[str]:
        """Return a sentence for each finding, lost records first. There are none if the cluster is intact."""
        lost = [damaged for _, damaged in self.ranges if damaged.lost]
        problems = [
            f"offsets {damaged.first_offset} to {damaged.last_offset} of {damaged.topic}-{damaged.partition} are "
            f"damaged, and {damaged.obstacle}: `{_accept_loss(damaged)}` gives them up"
            for damaged in lost
        ]
        named = set(map(_place, lost))
        problems += [_being_repaired(node, damaged) for node, damaged in self.ranges if _place(damaged) not in named]
        problems += [f"node {node_id} cannot open a log: {error}; {REOPEN}" for node_id, error in self.unreadable_logs]
        if self.silent:
            problems.append(f"{named_nodes(self.silent)} did not respond to the check for damaged logs")
        return problems


def _place(damaged: pb.DamagedRange) -> tuple[str, int, int, int]:
    return damaged.topic, damaged.partition, damaged.first_offset, damaged.last_offset


def _being_repaired(node_id: int, damaged: pb.DamagedRange) -> str:
    first, last = damaged.first_offset, damaged.last_offset
    label = f" at offsets {first} to {last}" if first <= last else ""
    state = f"not repaired yet: {damaged.obstacle}" if damaged.obstacle else "being repaired"
    return f"{damaged.topic}-{damaged.partition} on node {node_id} is damaged{label}, and is {state}"


async def describe_log_dirs(
    admin: Admin, *, with_replicas: bool = False
) -> tuple[list[pb.DescribeLogDirsResponse], list[int]]:
    """Return the responses of all serving nodes, and the ids of the other nodes. Both are sorted."""
    responses, silent = list[pb.DescribeLogDirsResponse](), list[int]()

    async def ask(node_id: int) -> None:
        try:
            # No topic has an empty name.
            responses.append(await admin.log_dir(node_id, [] if with_replicas else [""]))
        except OttlaError:
            silent.append(node_id)

    brokers = (await admin.describe_cluster()).brokers
    async with asyncio.TaskGroup() as tasks:
        for broker in brokers:
            if broker.fenced:
                silent.append(broker.node_id)
            else:
                tasks.create_task(ask(broker.node_id))
    return sorted(responses, key=lambda response: response.node_id), sorted(silent)


def damage_in(responses: Sequence[pb.DescribeLogDirsResponse], silent: list[int]) -> DamageSurvey:
    """Collect the damage in a result of `describe_log_dirs`."""
    return DamageSurvey(
        [(response.node_id, damaged) for response in responses for damaged in response.damaged_ranges],
        [(response.node_id, error) for response in responses for error in response.unreadable_logs],
        silent,
    )


async def find_damage(admin: Admin, wait_s: float = 0.0) -> DamageSurvey:
    """Ask every node.

    Args:
        wait_s: How long to wait for damage that is being repaired.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + wait_s
    while True:
        survey = damage_in(*await describe_log_dirs(admin))
        lost = {_place(damaged) for _, damaged in survey.ranges if damaged.lost}
        if all(_place(damaged) in lost for _, damaged in survey.ranges) or loop.time() >= deadline_s:
            return survey
        await asyncio.sleep(POLL_S)


async def scrub_cluster(
    admin: Admin, on_progress: Callable[[int, int], None] = lambda _read, _total: None
) -> dict[int, pb.ScrubResponse]:
    """Make all serving nodes read their logs, and wait until they have. Returns their last responses by node id.

    A node that does not respond at the start is missing in the result. The nodes repair what they find; `find_damage`
    shows what is left. Raises BrokerError, and NoBrokerError if a node stops responding.

    Args:
        on_progress: Gets the bytes read and an estimate of the total.
    """
    loop = asyncio.get_running_loop()
    progress: dict[int, pb.ScrubResponse] = {}
    for broker in (await admin.describe_cluster()).brokers:
        if not broker.fenced:
            with suppress(NoBrokerError):
                progress[broker.node_id] = await admin.start_scrub(broker.node_id)
    heard_s, read_bytes = dict.fromkeys(progress, loop.time()), 0
    while running := [node_id for node_id in progress if progress[node_id].running]:
        await asyncio.sleep(POLL_S)
        for node_id in running:
            try:
                response = await admin.scrub_progress(node_id)
            except ClientError as error:
                if not error.retriable or loop.time() - heard_s[node_id] > SILENT_MAX_S:
                    raise
            else:
                read_bytes += max(0, response.read_bytes - progress[node_id].read_bytes)
                progress[node_id], heard_s[node_id] = response, loop.time()
        on_progress(read_bytes, read_bytes + sum(response.remaining_bytes for response in progress.values()))
    return progress
