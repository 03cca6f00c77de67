"""Requests about the data directory of a node: logs, stray logs and damage."""

from collections.abc import Sequence

from ottla.client.administration.calls import AdminCalls
from ottla.v1 import admin_pb2 as pb

REPAIR_TIMEOUT_S = 600.0
"""A repair rewrites a whole segment."""


async def log_dir(calls: AdminCalls, node_id: int, topics: Sequence[str]) -> pb.DescribeLogDirsResponse:
    await calls.view.refresh([])
    return await calls.ask(lambda stub: stub.DescribeLogDirs, pb.DescribeLogDirsRequest(topics=topics), node_id=node_id)


async def read_stray_log(calls: AdminCalls, node_id: int, folder: str, offset: int) -> bytes:
    request = pb.ReadStrayLogRequest(folder=folder, offset=offset)
    reply = await calls.ask_node(lambda stub: stub.ReadStrayLog, request, node_id)
    return reply.batches


async def delete_stray_log(calls: AdminCalls, node_id: int, folder: str) -> None:
    await calls.ask_node(lambda stub: stub.DeleteStrayLog, pb.DeleteStrayLogRequest(folder=folder), node_id)


async def scrub(calls: AdminCalls, node_id: int, *, start: bool) -> pb.ScrubResponse:
    return await calls.ask_node(lambda stub: stub.Scrub, pb.ScrubRequest(start=start), node_id)


async def accept_loss(calls: AdminCalls, topic: str, partition: int, first_offset: int, last_offset: int) -> None:
    request = pb.AcceptLossRequest(topic=topic, partition=partition, first_offset=first_offset, last_offset=last_offset)
    leader = await calls.leader(topic, partition)
    await calls.ask(lambda stub: stub.AcceptLoss, request, REPAIR_TIMEOUT_S, leader)
