"""A scenario: workload, faults, guarantees and seed. Its TOML file has the same structure (docs/chaos.md)."""

import random
from typing import Annotated, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import replace

RECORDS_MAX = 5_000_000
"""The checkers keep a whole history in memory, about a kilobyte for each record."""
TRANSACTION_RECORDS = 4
AMOUNT_MIN = 0.001

Seconds = Annotated[float, Meta(gt=0, le=86_400)]
ProducerKind = Literal["grpc", "grpc-plain", "grpc-acks-1", "kafka", "kafka-plain", "kafka-acks-1", "publish"]
ConsumerKind = Literal["grpc", "kafka", "kafka-follower"]
MemberKind = Literal["grpc", "kafka", "kafka-848", "consume", "pull"]
ProcessorKind = Literal["grpc", "kafka", "kafka-890", "publish"]
Ending = Literal["commit", "abort", "timeout", "zombie", "kill", "abandon"]
"""What a processor plans to do with a transaction; docs/chaos.md describes each."""
_PLAIN_ROLES = "any|all|controller|coordinator|non-leader|transaction-coordinator|transaction-leader"
NodeRole = Annotated[str, Meta(pattern=rf"^({_PLAIN_ROLES}|(leader|follower)(:\d{{1,3}})?|node:\d{{1,9}})$")]


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table of the TOML file."""


class Workload(_Section, frozen=True):
    """The clients. All use one new topic.

    rate: records per second of each producer. consumers: read all partitions, without a group. groups: the members of
    each. rejoin_every: seconds after which the last member of each group is replaced, which causes a rebalance.
    offset_clients, kafka_offset_clients: commit and fetch the same offset concurrently, for the linearizability
    checker. metadata_clients: change and describe settings of the topic, for the same checker. swarm: each seed runs
    only some of the clients. timestamp_age: the timestamps of the records are so many seconds old, except those of
    `publish`.
    producer_config: settings of librdkafka's producers; the simulator ignores them.
    """

    partitions: Annotated[int, Meta(ge=1, le=100)] = 3
    rate: Annotated[float, Meta(ge=0.05, le=5000)] = 120
    producers: Annotated[tuple[ProducerKind, ...], Meta(min_length=1, max_length=20)] = ("grpc", "kafka")
    consumers: Annotated[tuple[ConsumerKind, ...], Meta(max_length=20)] = ("grpc", "kafka")
    groups: Annotated[
        tuple[Annotated[tuple[MemberKind, ...], Meta(min_length=1, max_length=10)], ...], Meta(max_length=10)
    ] = (("grpc", "kafka"),)
    rejoin_every: Annotated[float, Meta(ge=1)] | None = None
    offset_clients: Annotated[int, Meta(ge=0, le=5)] = 0
    kafka_offset_clients: Annotated[int, Meta(ge=0, le=5)] = 0
    metadata_clients: Annotated[int, Meta(ge=0, le=2)] = 0
    topic_config: dict[str, str] = {}
    producer_config: dict[str, str] = {}
    swarm: bool = False
    timestamp_age: Annotated[float, Meta(gt=0, le=10**9)] | None = None

    def for_seed(self, seed: int) -> "Workload":
        """Return the clients of a seed. With `swarm`, these are one producer and one other choice from the lists.

        Clients that are always present can hide each other's bugs (Groce et al., Swarm Testing, 2012).
        """
        if not self.swarm:
            return self
        rng = random.Random(f"{seed} swarm")
        producers = (rng.choice(self.producers),)
        registers = replace(self, producers=producers, consumers=(), groups=())
        alone = replace(registers, offset_clients=0, kafka_offset_clients=0, metadata_clients=0)
        return rng.choice(
            [
                *(replace(alone, consumers=(each,)) for each in self.consumers),
                *(replace(alone, groups=(each,)) for each in self.groups),
                registers,
            ]
        )


class AppWorkload(_Section, frozen=True):
    """An `ottla.App` whose handlers run under the faults.

    file: the Python file with the app; by default, one whose handler fails for some records. topics: are created; the
    first gets the records. value: of each record; $n stands for its number and $key for its key. redeliver: the share
    of successful first attempts that are repeated, as after a crash. ordered: whether the app promises the order of
    each key. dead_letters: their topic, if it is not the group's.
    """

    file: str = ""
    topics: Annotated[tuple[str, ...], Meta(min_length=1, max_length=20)] = ("orders",)
    value: str = "$n"
    keys: Annotated[int, Meta(ge=1, le=10_000)] = 10
    rate: Annotated[float, Meta(ge=1, le=1000)] = 5
    restart_every: Annotated[float, Meta(ge=1)] | None = None
    redeliver: Annotated[float, Meta(ge=0, le=0.5)] = 0.05
    ordered: bool = True
    dead_letters: str = ""


class TransactionWorkload(_Section, frozen=True):
    """Processors that read each other's records and write new ones in transactions, on three new topics.

    readers: read these topics with read_committed. rate: the most transactions per second of each processor, on
    average. endings: the weight of each. late_requests: the share of the requests for transactions that the simulator
    delivers late or again. topic_config: of all three topics.
    """

    processors: Annotated[tuple[ProcessorKind, ...], Meta(min_length=1, max_length=20)] = ("grpc", "kafka")
    readers: Annotated[tuple[ConsumerKind, ...], Meta(min_length=1, max_length=5)] = ("grpc", "kafka")
    rate: Annotated[float, Meta(ge=0.05, le=100)] = 5
    timeout_seconds: Annotated[float, Meta(ge=1, le=900)] = 5
    endings: Annotated[dict[Ending, Annotated[int, Meta(ge=1, le=10**6)]], Meta(min_length=1)] = msgspec.field(
        default_factory=lambda: {"commit": 75, "abort": 15, "timeout": 1, "zombie": 4, "kill": 4, "abandon": 1}
    )
    late_requests: Annotated[float, Meta(ge=0, le=0.5)] = 0.0
    topic_config: dict[str, str] = {}


class FaultRule(_Section, frozen=True):
    """Faults to inject: each kind on each role.

    seconds: how long a fault lasts. at: inject it once, so many seconds after the start, instead of repeatedly. seed:
    decides what the role leaves open, and the strength; by default it is drawn from the scenario's seed. amount: the
    strength of a fault that has one, in the unit of its evidence. files: the pattern of the files that may be damaged.
    """

    kinds: Annotated[tuple[str, ...], Meta(min_length=1)]
    roles: Annotated[tuple[NodeRole, ...], Meta(min_length=1)] = ("any",)
    seconds: Seconds = 2.0
    at: Annotated[float, Meta(ge=0, le=86_400)] | None = None
    seed: int | None = None
    amount: Annotated[float, Meta(ge=-(10**9), le=10**9)] | None = None
    files: Annotated[str, Meta(min_length=1, max_length=200)] | None = None

    def __post_init__(self) -> None:
        if self.amount is None:
            return
        has_sign = all(each.startswith("clock-") for each in self.kinds)
        if (abs(self.amount) if has_sign else self.amount) < AMOUNT_MIN:
            raise ValueError(f"amount = {self.amount:g} is below {AMOUNT_MIN:g}; only clock faults may be negative")


class Guarantees(_Section, frozen=True):
    """Limits of time. The checkers for lost, duplicated and reordered records always apply.

    recovery_seconds: for the cluster and every client, after a fault has ended. downtime_seconds: the longest time in
    which a producer gets no acknowledgement from a partition. read_downtime_seconds: the same for a consumer or a
    group that waits for a record. availability: the share of time without downtime.
    acks_per_second: of all producers together, outside failovers. stable_leaders: no leader may change.
    """

    recovery_seconds: Seconds = 60.0
    downtime_seconds: Seconds | None = None
    read_downtime_seconds: Seconds | None = None
    availability: Annotated[float, Meta(ge=0, le=1)] = 0.0
    acks_per_second: Annotated[int, Meta(ge=0)] = 0
    stable_leaders: bool = False


class ChaosScenario(_Section, frozen=True):
    """Everything that defines a test, except the cluster that it runs on.

    fault_every: seconds from the start of a fault to the start of the next. overlap: faults begin at random times and
    do not wait for the cluster to recover. nodes, node_config: apply to clusters that the test starts itself.
    host_load: the share of each core that other programs use, while the test runs its own processes.
    """

    name: str = ""
    description: str = ""
    seed: int | None = None
    seconds: Seconds = 60.0
    nodes: Annotated[int, Meta(ge=3, le=9)] = 3
    fault_every: Annotated[float, Meta(ge=0.5, le=86_400)] = 5.0
    overlap: bool = False
    host_load: Annotated[float, Meta(ge=0, le=1)] = 0.0
    node_config: dict[str, str] = {}
    workload: Workload = Workload()
    app: AppWorkload | None = None
    transactions: TransactionWorkload | None = None
    faults: tuple[FaultRule, ...] = ()
    guarantees: Guarantees = Guarantees()

    @property
    def node_settings(self) -> dict[str, str]:
        """The settings of nodes that the test starts."""
        return {"replica.selector.class": "rack-aware"} | self.node_config

    def __post_init__(self) -> None:
        records = self.seconds * (
            self.workload.rate * len(self.workload.producers) + (self.app.rate if self.app else 0)
        )
        if self.transactions is not None:
            records += self.seconds * self.transactions.rate * len(self.transactions.processors) * TRANSACTION_RECORDS
        if records > RECORDS_MAX:
            raise ValueError(f"{records:,.0f} records exceed the limit of {RECORDS_MAX:,}: lower the rate or the time")
