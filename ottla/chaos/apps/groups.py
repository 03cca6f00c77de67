"""Finds the consumer group of a service, or checks the one that the scenario names.

A group counts as a reader of the input topic if it has committed an offset past an input that this test has sent.
Simpler signs would mislead. The assignments of a group's members miss a consumer that assigns partitions to itself.
And just any committed offset in the topic could be left over from a group that was abandoned before the test.
"""

import asyncio
from collections.abc import Iterable

from ottla.chaos.apps.ports import AppReader
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import AppRecordSent
from ottla.chaos.recorder import HistoryRecorder
from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition

COMMIT_WAIT_S = 12.0
"""How long to wait for commits. Client libraries commit every five seconds by default, so this allows for two."""
ASK_EVERY_S = 0.5
GROUPS_MAX = 100


class GroupSearch:
    """Finds the groups that read a topic, by comparing their offsets with the inputs that the warm-up has sent."""

    def __init__(
        self, reader: AppReader, topic: str, inputs: Iterable[AppRecordSent], recorder: HistoryRecorder
    ) -> None:
        self._reader, self._topic, self._recorder = reader, topic, recorder
        self._warn = recorder.record_warning
        self._deadline = recorder.now() + COMMIT_WAIT_S
        self._first_offsets: dict[int, int] = {}
        """The offset of the first acknowledged input, by partition."""
        for sent in inputs:
            if sent.status == "ok":
                self._first_offsets.setdefault(sent.partition, sent.offset)

    async def find_group(self) -> str:
        """Return the group that reads the topic, or "" if there is not exactly one. A warning reports either result."""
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
        """Warn if a group does not read the topic, and name those that do.

        Raises ChaosError if the group does not exist, and ClientError if the cluster cannot be asked.
        """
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
        """Return the cluster's groups that read the topic; none if no group has committed by the deadline."""
        while True:
            is_last_try = self._recorder.now() >= self._deadline
            # A group without members exists only from its first commit on, so each try lists the groups again.
            readers = await self._readers_among(await self._reader.groups())
            if readers or is_last_try:
                return readers
            await asyncio.sleep(ASK_EVERY_S)

    async def _readers_among(self, groups: list[str]) -> list[str]:
        """Return those of some groups that read the topic.

        The first group that commits need not be the only one, so this waits until all have, or until the deadline.
        """
        if len(groups) > GROUPS_MAX:
            raise ChaosError(f"the cluster has {len(groups):,} groups, and the test searches at most {GROUPS_MAX}")
        uncommitted = groups
        while True:
            uncommitted = [group for group in uncommitted if not await self._has_committed_an_input(group)]
            if not uncommitted or self._recorder.now() >= self._deadline:
                return sorted(set(groups) - set(uncommitted))
            await asyncio.sleep(ASK_EVERY_S)

    async def _has_committed_an_input(self, group: str) -> bool:
        partitions = [TopicPartition(self._topic, partition) for partition in self._first_offsets]
        committed = await self._reader.committed(group, partitions)
        return any(committed.get(partition, 0) > first for partition, first in self._first_offsets.items())

    def _describe(self, readers: list[str]) -> str:
        if not readers:
            return f"no group commits offsets in {self._topic}"
        if len(readers) == 1:
            return f"only the group {readers[0]} reads {self._topic}"
        return f"the groups {', '.join(readers)} read {self._topic}"
