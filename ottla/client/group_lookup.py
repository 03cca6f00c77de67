"""Finds the coordinator of a group, and the groups of all coordinators."""

import asyncio
from collections.abc import Sequence

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, NoBrokerError, refused
from ottla.common.backoff import Backoff
from ottla.common.wording import named_nodes
from ottla.v1 import admin_pb2
from ottla.v1 import groups_pb2 as pb

MAX_WAIT_S = 15.0
OFFSETS_TOPIC = "__consumer_offsets"
PAUSE_S = 0.05
ABSENT_S = 3.0
"""How long to wait for a broker; a dead one is fenced well before."""


async def find_coordinator(view: ClusterView, group_id: str) -> int:
    """Return the node that coordinates a group."""
    request = pb.FindCoordinatorRequest(group_ids=[group_id])

    async def ask() -> int:
        try:
            reply = await view.ask_groups(lambda stub, timeout: stub.FindCoordinator(request, timeout=timeout))
        except grpc.aio.AioRpcError as error:
            raise BrokerError.of_call(error) from error
        coordinator = reply.coordinators[0]
        if coordinator.HasField("error"):
            raise BrokerError(coordinator.error)
        return coordinator.node_id

    return await Backoff(PAUSE_S).retry(ask, MAX_WAIT_S, lambda error: error.retriable and view.has_reached_node)


async def list_groups(view: ClusterView, states: Sequence[str], types: Sequence[str]) -> list[pb.ListedGroup]:
    """Return the groups of all brokers that are not fenced, sorted by name. Raises NoBrokerError."""
    request = pb.ListGroupsRequest(states=states, types=types)
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + ABSENT_S
    while True:
        await view.refresh([])
        cluster = await view.call(
            lambda stub, timeout: stub.DescribeCluster(admin_pb2.DescribeClusterRequest(), timeout=timeout)
        )
        groups: dict[str, pb.ListedGroup] = {}
        absent: dict[int, NoBrokerError] = {}
        for node_id in sorted(broker.node_id for broker in cluster.brokers if not broker.fenced):
            try:
                reply = await _groups_of(view, node_id, request)
            except NoBrokerError as error:
                if await _may_coordinate(view, node_id):
                    absent[node_id] = error
                continue
            groups |= {group.group_id: group for group in reply.groups}
        if not absent:
            return [groups[group_id] for group_id in sorted(groups)]
        if loop.time() > deadline_s:
            node_id, cause = next(iter(absent.items()))
            raise NoBrokerError(
                f"the groups of {named_nodes(absent)} are unknown, and no controller has moved them to other nodes: "
                f"`ottla quorum describe` shows whether voters are missing. At node {node_id}, {cause}"
            )
        await asyncio.sleep(PAUSE_S)


async def _may_coordinate(view: ClusterView, node_id: int) -> bool:
    """Return False if a node is known to coordinate no group, such as a degraded one that has handed over."""
    await view.refresh([OFFSETS_TOPIC])
    topic = view.topics.get(OFFSETS_TOPIC)
    return topic is None or any(leader.node_id in (node_id, -1) for leader in topic.leaders)


async def _groups_of(view: ClusterView, node_id: int, request: pb.ListGroupsRequest) -> pb.ListGroupsResponse:
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + MAX_WAIT_S
    while True:
        try:
            reply = await view.ask_groups(
                lambda stub, timeout: stub.ListGroups(request, timeout=timeout), node_id=node_id
            )
        except grpc.aio.AioRpcError as error:
            raise BrokerError.of_call(error) from error
        refusal = refused(reply)
        if refusal is None:
            return reply
        if not refusal.retriable or loop.time() > deadline_s:
            raise refusal
        await asyncio.sleep(PAUSE_S)
