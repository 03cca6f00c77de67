"""Which open transaction holds a table back. A reader cannot pass one, so later records of its partition wait, too."""

from collections.abc import Mapping

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition
from ottla.v1 import admin_pb2 as pb

HELD_S = 0.5
"""A shorter wait is the ordinary delay of a transaction. The node's keepalives show a longer one within a second."""


class Holds:
    """The transactions at which a table waits, as their partitions and first offsets."""

    def __init__(self) -> None:
        self._since_s: dict[tuple[int, int], float] = {}
        self.longest: tuple[int, int] | None = None
        """The one that has held the table back for longest, if that is at least HELD_S."""

    def note(self, offsets: Mapping[int, int], now_s: float) -> None:
        """Take those of a response."""
        self._since_s = {hold: self._since_s.get(hold, now_s) for hold in offsets.items()}
        lasting = [(since_s, hold) for hold, since_s in self._since_s.items() if now_s - since_s >= HELD_S]
        self.longest = min(lasting)[1] if lasting else None


async def describe_hold(view: ClusterView, partition: TopicPartition, offset: int) -> str:
    """Return the words for an error, with the transactional id if the leader tells it to this client."""
    position = pb.GroupPosition(topic=partition.topic, partition=partition.partition, offset=offset)
    # The call is meant for groups, but tells for any offset which transaction begins there.
    request = pb.DescribeGroupPositionsRequest(group_id="ottla-table", positions=[position])
    try:
        await view.refresh([partition.topic])
        response = await view.call(
            lambda stub, timeout: stub.DescribeGroupPositions(request, timeout=timeout),
            node_id=view.leader(*partition).node_id,
        )
        name = next((described.waits_for.transactional_id for described in response.positions), "")
    except ClientError, grpc.aio.AioRpcError:
        # The partition and the offset identify it, too.
        name = ""
    transaction = f"the open transaction {name!r}" if name else "an open transaction"
    return (
        f"{transaction} holds back the records from offset {offset} of {partition.topic}-{partition.partition}, until "
        "its producer ends it or it times out: see `ottla transactions list`"
    )
