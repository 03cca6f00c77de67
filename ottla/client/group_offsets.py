"""Commits and looks up a group's offsets at its coordinator."""

import asyncio
from collections.abc import Collection, Mapping
from typing import NamedTuple

from ottla.client.coordinator_link import ATTEMPT_TIMEOUT_S, CoordinatorLink
from ottla.client.errors import BrokerError, refused
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.v1 import common_pb2
from ottla.v1 import groups_pb2 as pb

COMMIT_ATTEMPT_S = 6.0
"""Slightly longer than a broker waits for its replicas."""
START_OFFSETS_ATTEMPT_S = 12.0
"""Slightly longer than the coordinator of a share group waits for the leaders of its partitions."""


class CommitAs(NamedTuple):
    """The member that commits offsets."""

    epoch: int = -1
    """It is -1 for a commit without membership."""
    member_id: str = ""
    instance_id: str | None = None


class GroupOffsets:
    """Sends one commit at a time, so that none overtakes another. A consumer must not set `allow_share_group`."""

    def __init__(self, link: CoordinatorLink, group_id: str, *, allow_share_group: bool = False) -> None:
        self._allow_share_group = allow_share_group
        self._link = link
        self._group_id = group_id
        self._commit_lock = asyncio.Lock()
        self._last_number = 0
        self._last_committed_number = 0

    def next_commit_number(self) -> int:
        """Return a sequence number for a commit of the current offsets. Commits with lower numbers are then no longer
        sent.
        """
        self._last_number += 1
        return self._last_number

    async def commit(
        self,
        offsets: Mapping[TopicPartition, OffsetAndMetadata],
        who: CommitAs,
        max_wait_s: float,
        number: int = 0,
        producer: common_pb2.TransactionalProducer | None = None,
        topic_ids: Mapping[TopicPartition, str] = {},
    ) -> bool:
        """Commit offsets durably.

        Args:
            number: The result of `next_commit_number`; by default a new one.
            producer: The offsets become part of its transaction.
            topic_ids: The topics that the offsets belong to. A topic with another id refuses its offsets.

        Returns:
            False, without a commit, if a later number was already committed.

        Raises:
            BrokerError: The first failure.
            NoBrokerError: The group has no coordinator for `max_wait_s`.
        """
        number = number or self.next_commit_number()
        request = pb.CommitOffsetsRequest(
            group_id=self._group_id,
            member_epoch=who.epoch if who.epoch >= 0 else None,
            member_id=who.member_id,
            group_instance_id=who.instance_id,
            producer=producer,
            allow_share_group=self._allow_share_group,
            offsets=[
                pb.OffsetToCommit(
                    topic=topic_partition.topic,
                    partition=topic_partition.partition,
                    offset=offset.offset,
                    leader_epoch=offset.leader_epoch if offset.leader_epoch >= 0 else None,
                    metadata=offset.metadata,
                    topic_id=topic_ids.get(topic_partition, ""),
                )
                for topic_partition, offset in offsets.items()
            ],
        )
        async with self._commit_lock:
            if self._last_committed_number > number:
                return False
            await self._link.call(
                lambda stub, timeout: stub.CommitOffsets(request, timeout=timeout),
                _first_refusal,
                timeout_s=COMMIT_ATTEMPT_S,
                max_wait_s=max_wait_s,
            )
            self._last_committed_number = number
            return True

    async def committed(
        self,
        partitions: Collection[TopicPartition] | None,
        max_wait_s: float,
        *,
        require_stable: bool = False,
        topic_ids: Mapping[TopicPartition, str] = {},
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the committed offsets, None for partitions without one. `partitions` None: all of the group.
        `require_stable`: wait for open transactions that have one of them. An offset that belongs to another topic than
        the one in `topic_ids` is left out. Raises BrokerError.
        """
        request = pb.FetchOffsetsRequest(
            group_id=self._group_id,
            all=partitions is None,
            require_stable=require_stable,
            allow_share_group=self._allow_share_group,
            partitions=[
                common_pb2.TopicPartition(topic=topic, partition=partition) for topic, partition in partitions or ()
            ],
        )
        reply = await self._link.call(
            lambda stub, timeout: stub.FetchOffsets(request, timeout=timeout),
            refused,
            timeout_s=START_OFFSETS_ATTEMPT_S if self._allow_share_group else ATTEMPT_TIMEOUT_S,
            max_wait_s=max_wait_s,
        )
        return {
            TopicPartition(offset.topic, offset.partition): OffsetAndMetadata(
                offset.offset, offset.metadata, offset.leader_epoch, offset.commit_timestamp_ms, offset.complete_count
            )
            if offset.offset >= 0
            else None
            for offset in reply.offsets
            if not offset.topic_id
            or topic_ids.get(TopicPartition(offset.topic, offset.partition), offset.topic_id) == offset.topic_id
        }


def _first_refusal(reply: pb.CommitOffsetsResponse) -> BrokerError | None:
    for offset in reply.offsets:
        if offset.HasField("error"):
            return BrokerError(offset.error)
    return None
