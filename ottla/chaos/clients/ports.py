"""The workload's interface to a client library. All methods raise ClientError when an operation fails."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from ottla.chaos.clients.job_ledger import JobLedger
from ottla.chaos.history import AssignOp, Polled
from ottla.chaos.recorder import HistoryRecorder
from ottla.client.errors import ClientError
from ottla.client.kafka.client import KafkaSockets
from ottla.common.clock import wall_ms

POLL_S = 0.5
FOLLOWER_RACK = "rack-2"
"""The rack of a `kafka-follower` consumer. In a cluster that the test starts, node N is in rack-N."""


class NotSentError(ClientError):
    """A record certainly was not appended. After any other error, it may have been."""


class StalledConsumerError(ClientError):
    """The consumer will not read its partitions any more. An application must replace it with a new one."""


class FatalClientError(Exception):
    """A broker's response would end a client library permanently."""


class ClientSetup(NamedTuple):
    """How to create a client."""

    kind: str
    """The client's name in the scenario, such as `kafka-848`."""
    bootstrap: str
    topic: str
    partitions: int
    group: str = ""
    """Empty for a client without a group."""
    seed: str = ""
    """Decides the client's random choices."""
    sockets: KafkaSockets | None = None
    producer_config: Mapping[str, str] = {}
    """Settings of librdkafka's producer."""
    timestamp_age_s: float = 0
    delivery_timeout_s: float = 60
    padding: Sequence[tuple[str, bytes]] = ()
    """Headers of each record, except those of `publish`."""
    compresses: bool = False
    """Whether the simulator's producers compress their batches."""
    consumer_config: Mapping[str, str] = {}
    """Settings of librdkafka's consumer."""
    skips_deleted: bool = False
    """Whether a client of Read goes on after it has lagged for longer than the topic's `delete.retention.ms`."""
    ledger: JobLedger | None = None
    """The members of a group share it, if all of them use Consume or Pull."""

    def timestamp_ms(self) -> int:
        """Return the timestamp for a record that is sent now."""
        return wall_ms() - round(1000 * self.timestamp_age_s)


class MemberPositions:
    """Tracks what a group member has read and not committed. The library's rebalance callbacks update it."""

    def __init__(self, client: str, recorder: HistoryRecorder) -> None:
        self.client = client
        self.recorder = recorder
        self.uncommitted: dict[int, int] = {}

    def assigned(self, partitions: Iterable[int]) -> None:
        """Record new partitions."""
        self.recorder.record(AssignOp(self.recorder.now(), self.client, tuple(sorted(partitions))))

    def revoked(self, partitions: Iterable[int]) -> None:
        """Forget partitions that were revoked or lost."""
        for partition in partitions:
            self.uncommitted.pop(partition, None)


class WorkloadProducer(Protocol):
    """Sends records to the topic."""

    async def connect(self) -> None: ...
    async def disconnect(self) -> None: ...

    async def send_value(self, partition: int, value: str) -> int:
        """Return the offset of the record when it is acknowledged, -1 if that is unknown. Calls may overlap."""
        ...


class WorkloadConsumer(Protocol):
    """Reads the topic from its start, alone or in a group."""

    async def connect(self) -> None: ...
    async def disconnect(self) -> None: ...

    async def poll_values(self) -> list[Polled]:
        """Return the next records, or none after a while."""
        ...


@runtime_checkable
class OffsetConsumer(WorkloadConsumer, Protocol):
    """A consumer that reads in the order of offsets and commits them, instead of acknowledging single records."""

    async def commit_offsets(self, offsets: Mapping[int, int]) -> None: ...


@runtime_checkable
class FinalReader(OffsetConsumer, Protocol):
    """A consumer that can tell when it has read the whole topic."""

    async def end_offsets(self) -> list[int]:
        """Return the high watermark of each partition."""
        ...


def as_text(value: bytes | None) -> str:
    """Decode a value, which may be corrupt."""
    return (value or b"").decode(errors="backslashreplace")
