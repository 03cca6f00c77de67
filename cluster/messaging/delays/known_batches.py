"""Asks the coordinator of a partition whether a request was delayed before.

A request whose `deliver_at` has passed is appended at once. If it repeats one that waits or was cancelled, that would
make a record appear whatever `CancelScheduled` has answered.
"""

import msgspec

from ottla.cluster.messaging.delays.delay_leader import DelayLeader
from ottla.cluster.messaging.delays.receipts import batch_receipt_key
from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod


class FindBatch(msgspec.Struct, frozen=True, array_like=True):
    """The batch of a request for one partition."""

    topic: str
    partition: int
    request: int


FIND_BATCH: RpcMethod[FindBatch, bool] = RpcMethod("FindDelayed", FindBatch, bool, TrafficClass.CLIENTS)
"""Sent to the leader of a partition of `__delayed_records`."""


class KnownBatches:
    """Answers such queries."""

    def __init__(self, leader: DelayLeader) -> None:
        self._leader = leader

    async def handle_rpc(self, query: FindBatch) -> bool:
        """Return whether the batch waits, or was cancelled or split. Raises CoordinatorError."""
        name = DelayKey(DelayTarget(query.topic, query.partition), query.request)
        machine = self._leader.runtime.shard(str(name.target)).require_loaded()
        return str(name) in machine.waiting or machine.receipts.get(batch_receipt_key(str(name))) is not None
