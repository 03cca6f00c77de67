"""Logs a producer in at the followers of its topics, so that a failover needs no TLS handshake or password check."""

import asyncio
import logging

import grpc
import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError, NoBrokerError
from ottla.v1 import admin_pb2 as pb

log = logging.getLogger("ottla")

CHECK_S = 0.5


async def keep_standby_logins(view: ClusterView) -> None:
    """Call each replica of the known topics once on every new connection, until cancelled."""
    answered: set[int] = set()
    while True:
        await asyncio.sleep(CHECK_S)
        if not view.uses_network:
            continue
        replicas = {replica for topic in view.topics.values() for replica in topic.replicas} & view.addresses.keys()
        for node_id in sorted(replicas):
            if view.channel_to(node_id).get_state() is not grpc.ChannelConnectivity.READY:
                answered.discard(node_id)
            if node_id not in answered and await _answers(view, node_id):
                answered.add(node_id)


async def _answers(view: ClusterView, node_id: int) -> bool:
    """Return False if the node is down, or has just started and cannot check a login yet."""
    request = pb.GetMetadataRequest(topics=[""])
    try:
        await view.call(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout), node_id=node_id)
    except NoBrokerError:
        return False
    except (ClientError, grpc.aio.AioRpcError) as error:
        # Repeating a refused login would not help. The sender reports it when it needs this node.
        log.debug("no login at node %d: %s", node_id, error)
    return True
