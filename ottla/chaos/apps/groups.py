"""Finds the consumer group of a service, or checks the one that the scenario names.

A group reads the input topic if it has committed an input of this test. Its members would say less, because a consumer
can assign partitions to itself, and so would older offsets, which an abandoned group has, too.
"""

import asyncio
from collections.abc import Iterable

from ottla.chaos.apps.ports import AppReader
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import AppRecordSent, WarningRaised
from ottla.chaos.recorder import HistoryRecorder
from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition

COMMIT_WAIT_S = 12.0
"""Client libraries commit every five seconds by default, so this time has two commits."""
ASK_EVERY_S = 0.5
GROUPS_MAX = 100


class GroupSearch:
    """Compares the offsets of groups with the inputs of the warm-up."""

    def __init__(
        self, reader: AppReader, topic: str, inputs: Iterable[AppRecordSent], recorder: HistoryRecorder
    ) -> None:
        self._reader, self._topic, self._recorder = reader, topic, recorder
        self._deadline = recorder.now() + COMMIT_WAIT_S
        self._first_offsets: dict[int, int] = {}
        for sent in inputs:
            if sent.status == "ok":
                self._first_offsets.setdefault(sent.partition, sent.offset)

    async def find_group(self) -> str:
        """Return the only group that reads the topic, or "". A warning says which."""
        try:
            readers = await self._all_readers()
        except (ClientError, ChaosError) as error:
            self._warn(f"The service's group was not found: {error}. Set `group` in [app].")
            return ""
        if len(readers) != 1:
            self._warn(f"The service's group was not found, because {self._describe(readers)}. Set `group` in [app].")
            return ""
        self._warn(f"The scenario has no `group`, and {self._describe(readers)}, so the test has used that one.")
        return readers[0]

    async def check_group(self, group: str) -> None:
        """Warn if a group does not read the topic. Raises ChaosError if it does not exist, and ClientError."""
        if await self._readers_among([group]):
            return
        groups = await self._reader.groups()
        readers = await self._readers_among(groups[:GROUPS_MAX])
        hint = f", and {self._describe(readers)}" if readers else ""
        if group not in groups:
            raise ChaosError(f"the group {group} does not exist{hint}: correct or remove `group` in [app]")
        # It may be the right one nevertheless: Kafka Streams commits only every 30 s.
        if group not in readers:
            self._warn(
                f"The group {group} has committed no record of {self._topic} within {COMMIT_WAIT_S:g} s{hint}: "
                f"check `group` in [app]."
            )

    async def _all_readers(self) -> list[str]:
        """List the groups repeatedly, because one without members exists only from its first commit on."""
        while True:
            is_last = self._recorder.now() >= self._deadline
            if (readers := await self._readers_among(await self._reader.groups())) or is_last:
                return readers
            await asyncio.sleep(ASK_EVERY_S)

    async def _readers_among(self, groups: list[str]) -> list[str]:
        """Wait for all groups until the deadline, because the first that commits need not be the only one."""
        if len(groups) > GROUPS_MAX:
            raise ChaosError(f"the cluster has {len(groups):,} groups, and the test searches at most {GROUPS_MAX}")
        others = groups
        while others := [group for group in others if not await self._has_committed(group)]:
            if self._recorder.now() >= self._deadline:
                break
            await asyncio.sleep(ASK_EVERY_S)
        return sorted({*groups} - {*others})

    async def _has_committed(self, group: str) -> bool:
        partitions = [TopicPartition(self._topic, partition) for partition in self._first_offsets]
        committed = await self._reader.committed(group, partitions)
        return any(committed.get(partition, 0) > first for partition, first in self._first_offsets.items())

    def _describe(self, readers: list[str]) -> str:
        if len(readers) > 1:
            return f"the groups {', '.join(readers)} read {self._topic}"
        return (
            f"only the group {readers[0]} reads {self._topic}"
            if readers
            else f"no group commits offsets in {self._topic}"
        )

    def _warn(self, text: str) -> None:
        self._recorder.record(WarningRaised(self._recorder.now(), text))
