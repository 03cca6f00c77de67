"""A chaos test's interface to a cluster. The interfaces after ChaosTarget are optional."""

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple, Protocol, runtime_checkable

from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets.impairments import Impairment
from ottla.chaos.targets.shell import ShellResult
from ottla.client.kafka.client import KafkaSockets
from ottla.test_cluster.nodes import Action, FaultTarget

TargetType = Literal["simulator", "new", "compose", "hooks"]
"""The type "new" is real processes that the test starts; "hooks" is any cluster with a shell command per action."""
LOG_LINES_MAX, LINE_MAX = 50_000, 500
"""This many lines of each instance of a service are kept, with this many characters."""
TEST_RETENTION = {"retention.ms": "604800000"}
"""Frees the disks of the topics that an interrupted test leaves behind."""
_PROCESS_ACTIONS = frozenset({"kill", "stop", "start", "pause", "resume"})
ACTIONS: dict[TargetType, frozenset[str]] = {
    "compose": _PROCESS_ACTIONS | {"cut-links"},
    "hooks": _PROCESS_ACTIONS | {"power-cut", "upgrade"},
    "new": _PROCESS_ACTIONS | {"cut-links", "power-cut", "reclaim"},
    "simulator": _PROCESS_ACTIONS | {"cut-links", "power-cut", "move", "recover"},
}
"""All that a type of target can do. A single target may lack a hook, or the rights for an action."""


class PartitionLayout(NamedTuple):
    """The metadata of a partition."""

    leader: int
    """It is -1 while there is no leader."""
    epoch: int
    isr: tuple[int, ...]
    replicas: tuple[int, ...]


class TargetAdmin(Protocol):
    """Observes and administers a cluster. Every method raises ClientError if it gets no useful response in time."""

    async def responds(self, node: int) -> bool:
        """Return whether a node answers a request. Raises nothing."""
        ...

    async def layouts(self, node: int, topic: str) -> dict[int, PartitionLayout]:
        """Return the partitions of a topic as one node knows them; none if it does not know the topic."""
        ...

    async def controller(self, node: int) -> tuple[int, int]:
        """Ask a node for the leader of the metadata quorum (-1 for none) and its term."""
        ...

    async def coordinator(self, node: int, group: str) -> int:
        """Ask a node for the coordinator of a group."""
        ...

    async def topic_config(self, topic: str) -> dict[str, str]:
        """Return the settings of a topic, including the cluster's defaults."""
        ...

    async def produces_below_acks_all(self, node: int, topic: str) -> int | None:
        """Ask a node for its count of writes with acks=0 or acks=1. Apache Kafka has none."""
        ...

    async def transaction_coordinator(self, node: int, transactional_id: str) -> int: ...
    async def delete_records(self, topic: str, partition: int, before_offset: int) -> None: ...
    async def create_topic(self, topic: str, partitions: int, replicas: int, config: Mapping[str, str]) -> None: ...
    async def delete_topic(self, topic: str) -> None: ...
    async def delete_group(self, group: str) -> None: ...
    async def reassign(self, topic: str, partition: int, replicas: Sequence[int]) -> None: ...


class ChaosTarget(FaultTarget, Protocol):
    """A cluster under test. All fields but `target_type` and `actions` may be unknown before `open`."""

    target_type: TargetType
    is_ottla: bool
    description: str
    grpc: str
    """The bootstrap addresses for gRPC; empty if the test may use only the Kafka protocol."""
    kafka: str
    sockets: KafkaSockets | None
    """None means TCP."""
    admin: TargetAdmin
    actions: frozenset[str]
    """The actions that `perform` supports, and "reclaim" and "cut-links" if these faults are possible."""
    watches: tuple[str, ...]
    """The violations that `watch` records."""

    async def open(self) -> None:
        """Start the cluster, or connect to it. Raises OttlaError."""
        ...

    async def close(self) -> None:
        """Stop what `open` has started, even if it has failed."""
        ...

    def has_joined(self, node: int) -> bool:
        """Return False if it is known that a node has not finished its start."""
        ...

    async def watch(self, recorder: HistoryRecorder) -> None:
        """Record violations that clients cannot see. May run until cancelled."""
        ...


class LogLine(NamedTuple):
    """A line that an instance has printed."""

    age_s: float
    text: str


class ServiceInstances(Protocol):
    """The instances of a service: containers, or processes that the test starts. Methods raise ChaosError."""

    names: tuple[str, ...]

    async def open(self, target: ChaosTarget) -> None:
        """Start the instances, unless they were running before the test."""
        ...

    async def close(self) -> None:
        """Leave the instances as they were before `open`, even if that has failed or was never called."""
        ...

    async def perform(self, action: Action, instance: str) -> None:
        """Kill, stop, start, pause or resume an instance. The first two wait for its end."""
        ...

    async def ended(self) -> list[str]:
        """Return the instances that have ended since their last start by the test. No fault may be active."""
        ...

    async def log_lines(self, instance: str) -> list[LogLine]:
        """Return the last lines that an instance has printed since `open`."""
        ...

    async def run_command(self, command: str, service: str, timeout_s: float) -> ShellResult:
        """Run a shell command in a compose service, or where the test runs. A cancellation or TimeoutError kills it."""
        ...


@runtime_checkable
class ContainerInstances(Protocol):
    """Instances that each have a network of their own."""

    async def cut_off(self, instance: str, *, is_cut: bool) -> bool:
        """Cut a container from all nodes, or connect it again. Returns whether its connections to them time out."""
        ...


@runtime_checkable
class SharedTarget(Protocol):
    """A cluster that was running before the test, and that may have other users."""

    async def under_replicated_partitions(self) -> set[str]:
        """Return the partitions of all topics that have a replica outside their ISR. Raises ClientError."""
        ...


@runtime_checkable
class NetworkTarget(Protocol):
    """A cluster whose network can drop the packets between nodes. A link is a pair of node ids, the sender first."""

    async def cut_links(self, fault: int, links: Sequence[tuple[int, int]]) -> None:
        """Set the links that the fault with this number cuts. An empty list restores them. Raises ChaosError."""
        ...

    async def silent_links(self, links: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        """Return those links on which a new connection times out. Raises ChaosError."""
        ...


@runtime_checkable
class OwnedTarget(Protocol):
    """A cluster that the test has started, so that it controls the network, disks and clocks."""

    damaged: set[int]
    """The nodes whose disk has a fault. They may end by themselves, and may lack committed records."""
    damaged_replicas: set[tuple[int, str]]
    """The node and folder of each replica that a fault has damaged, until it is repaired."""

    def impair(self, fault: int, impairments: Sequence[Impairment]) -> None:
        """Set the impairments of the fault with this number. An empty list ends them."""
        ...

    def hits(self, fault: int) -> int:
        """Return how many operations the impairments of a fault have affected."""
        ...

    def file_sizes(self, node: int) -> dict[str, int]:
        """Return the files in the data directory of a node."""
        ...

    async def read_data_file(self, node: int, path: str) -> bytes: ...

    async def replace_data_file(self, node: int, path: str, content: bytes | None) -> None:
        """Replace the content of a stopped node's file, or create it. None deletes a file or an empty folder."""
        ...

    async def patch_data_file(self, node: int, path: str, position: int, data: bytes) -> None:
        """Replace bytes of a file in place. The node may be running. Raises FileNotFoundError."""
        ...

    async def erase_data(self, node: int) -> None:
        """Give a stopped node an empty data directory."""
        ...
