"""Watches a partition's leader, to show when a failure is detected and who takes over."""

import asyncio

import grpc
import grpc.aio

from ottla.cli.demo.timeline import Timeline
from ottla.client.pushback import pushback_s
from ottla.common.http_proxy import NO_GRPC_PROXY
from ottla.local.cluster import LocalCluster
from ottla.v1 import admin_pb2, admin_pb2_grpc

POLL_S = 0.005
REQUEST_TIMEOUT_S = 0.5


class LeaderWatch:
    """The leader of a partition, as reported by the surviving nodes."""

    def __init__(self, cluster: LocalCluster, topic: str, timeline: Timeline) -> None:
        self._cluster = cluster
        self._topic = topic
        self._timeline = timeline
        self.leader = -1
        self.epoch = -1
        self.noticed_s: float | None = None
        self.moved_s: float | None = None

    async def poll_cluster(self) -> None:
        """Query any node once. Keeps the last state if none responds."""
        for node in self._cluster.nodes:
            metadata = await _fetch_metadata(node.grpc, self._topic)
            if metadata is not None:
                partition = metadata.topics[0].partitions[0]
                self.leader, self.epoch = partition.leader_id, partition.leader_epoch
                return

    async def until_moved(self, dead: int) -> None:
        """Wait until the dead node is fenced and another one leads."""
        survivors = [node.grpc for node in self._cluster.nodes if node.node_id != dead]
        while True:
            for address in survivors:
                metadata = await _fetch_metadata(address, self._topic)
                if metadata is None:
                    continue
                if self.noticed_s is None and any(
                    broker.node_id == dead and broker.fenced for broker in metadata.brokers
                ):
                    self.noticed_s = self._timeline.print_event(
                        f"the controller has detected the failure and fenced node {dead}"
                    )
                partition = metadata.topics[0].partitions[0]
                if partition.leader_id not in (-1, dead):
                    self.leader, self.epoch = partition.leader_id, partition.leader_epoch
                    self.moved_s = self._timeline.print_event(
                        f"node {self.leader} is the new leader (leader epoch {self.epoch}, in sync "
                        f"{list(partition.isr)})",
                        style="green",
                    )
                    return
            await asyncio.sleep(POLL_S)


async def _fetch_metadata(address: str, topic: str) -> admin_pb2.GetMetadataResponse | None:
    async with grpc.aio.insecure_channel(address, [NO_GRPC_PROXY]) as channel:
        try:
            metadata = await admin_pb2_grpc.AdminServiceStub(channel).GetMetadata(
                admin_pb2.GetMetadataRequest(topics=[topic]), timeout=REQUEST_TIMEOUT_S
            )
        except grpc.aio.AioRpcError as error:
            await asyncio.sleep(pushback_s(error))
            return None
    return metadata if metadata.topics and metadata.topics[0].partitions else None
