"""The operations on topics and groups that tests need, over gRPC or over the Kafka protocol."""

from collections.abc import Collection, Mapping, Sequence
from typing import Protocol

from ottla.client.group_description import GroupDescription
from ottla.client.json_records import JsonRecord
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.test_cluster.waiting import TimedOutError

DIAGNOSIS_S = 5.0
"""How long a failed test waits for the description of its groups."""


class TopicClient(Protocol):
    """Creates topics, sends and reads records, and describes groups. Raises BrokerError if a broker refuses a
    request.
    """

    async def create_topic(self, name: str, partitions: int, replicas: int, configs: Mapping[str, str]) -> None:
        """Create a topic, and wait until it accepts records."""
        ...

    async def send(self, records: Sequence[JsonRecord]) -> None:
        """Send records, and wait until all in-sync replicas have them."""
        ...

    async def read(self, topic: str, count: int | None, timeout_s: float) -> list[ConsumerRecord]:
        """Return the first `count` records of a topic, or all current ones for None, in order within each partition.

        Raises TimedOutError, which says how many records arrived.
        """
        ...

    async def group(self, group_id: str) -> GroupDescription | None:
        """Describe a group. Returns None when no group has that name."""
        ...

    async def diagnosis(self, named: Collection[str], prefix: str) -> dict[str, list[str]]:
        """Describe in sentences the named groups, and the groups that read a topic whose name begins with `prefix`."""
        ...

    async def move_leader(self, topic_partition: TopicPartition, node: int, replicas: Collection[int]) -> None:
        """Make a replica the preferred leader and elect it."""
        ...


def too_few(topic: str, count: int | None, records: Sequence[ConsumerRecord], timeout_s: float) -> TimedOutError:
    """Return the error that `read` raises at its timeout."""
    expected = "all, which needs the end of any open transaction" if count is None else str(count)
    last = f"; the last was {records[-1].value!r:.80}" if records else ""
    return TimedOutError(
        f"after {timeout_s:g} s only {len(records)} records of {topic} have arrived; expected {expected}{last}"
    )
