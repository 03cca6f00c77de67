"""A scenario: workload, faults, guarantees and seed. Its TOML file has this structure (docs/reference/scenarios.md)."""

import random
import re
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import fields, replace

RECORDS_MAX = 5_000_000
"""The checkers keep a whole history in memory, about a kilobyte for each record."""
TRANSACTION_RECORDS = 4
AMOUNT_MIN = 0.001
BASELINE_S = 3.0
"""The healthy time before a lasting fault, in which the normal latency is measured."""
ADAPTATION_S = 10.0
"""This long after the start of a lasting fault, the service must be normal again."""
LASTING_MIN_S = ADAPTATION_S + 4
QUIET_MIN_S = 10.0
COMMAND_WAIT_MIN_S = 5.0
"""The command for results runs about once a second, which is too rarely to measure shorter waits."""
SESSION_MARGIN_S = 3.0
"""A pause exceeds the session timeout by this time, in which the group rebalances."""
DELIVERY_MARGIN_S = 5.0
"""The outage exceeds the delivery timeout by this time, in which the service finishes a record and sends its result."""
APP_ROLE = "app"
"""The role of a fault that hits an instance of the service instead of a node."""
APP_FAULTS = ("kill", "pause", "restart", "isolate")

Seconds = Annotated[float, Meta(gt=0, le=86_400)]
ProducerKind = Literal["grpc", "grpc-plain", "grpc-acks-1", "kafka", "kafka-plain", "kafka-acks-1", "publish"]
ConsumerKind = Literal["grpc", "kafka", "kafka-follower", "read"]
MemberKind = Literal["grpc", "kafka", "kafka-848", "consume", "pull"]
ProcessorKind = Literal["grpc", "kafka", "kafka-890", "publish"]
Ending = Literal["commit", "abort", "timeout", "zombie", "kill", "abandon"]
"""What a processor plans to do with a transaction; docs/reference/scenarios.md describes each."""
ShareAction = Literal["acknowledge", "renew", "expire", "close", "kill"]
"""What a share consumer does with the records of a response; docs/reference/scenarios.md describes each."""
FaultMoment = Literal["after a commit", "before a commit", "during work"]
"""When a fault of a service does the most harm; `apps/backlog.py` explains each."""
StorageTopic = Literal["compacted", "trimmed", "finished", "tiered", "chained"]
ReplicaDamage = Literal["flip", "zero", "lose-tail", "lose-segment", "lose-folder", "roll-back"]
_PLAIN_ROLES = (
    "any|all|host|controller|coordinator|non-leader|transaction-coordinator|transaction-leader"
    "|share-coordinator|share-group-coordinator|app"
)
NodeRole = Annotated[str, Meta(pattern=rf"^({_PLAIN_ROLES}|(leader|follower)(:\d{{1,3}})?|node:\d{{1,9}})$")]


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table of the TOML file."""


class Workload(_Section, frozen=True):
    """The clients. All use one new topic."""

    partitions: Annotated[int, Meta(ge=1, le=100)] = 3
    """Of that topic."""
    replicas: Annotated[int, Meta(ge=2, le=3)] = 3
    """Of that topic."""
    rate: Annotated[float, Meta(ge=0.05, le=5000)] = 120
    """Records per second of each producer."""
    producers: Annotated[tuple[ProducerKind, ...], Meta(min_length=1, max_length=20)] = ("grpc", "kafka")
    """`grpc` is the SDK, `kafka` librdkafka and `publish` plain gRPC. `plain` and `acks-1` are not idempotent."""
    consumers: Annotated[tuple[ConsumerKind, ...], Meta(max_length=20)] = ("grpc", "kafka")
    """These read all partitions, without a group. `kafka-follower` reads from rack-2, and `read` at each node."""
    groups: Annotated[
        tuple[Annotated[tuple[MemberKind, ...], Meta(min_length=1, max_length=10)], ...], Meta(max_length=10)
    ] = (("grpc", "kafka"),)
    """The members of each group."""
    rejoin_every: Annotated[float, Meta(ge=1)] | None = None
    """Seconds after which the last member of each group is replaced, which causes a rebalance."""
    offset_clients: Annotated[int, Meta(ge=0, le=5)] = 0
    """These commit and fetch the same offset concurrently, for the linearizability checker."""
    kafka_offset_clients: Annotated[int, Meta(ge=0, le=5)] = 0
    """The same over the Kafka protocol."""
    metadata_clients: Annotated[int, Meta(ge=0, le=2)] = 0
    """These change and describe settings of the topic, for the linearizability checker."""
    topic_config: dict[str, str] = {}
    """Settings of the topic."""
    producer_config: dict[str, str] = {}
    """Settings of librdkafka's producers. The simulator ignores them."""
    consumer_config: dict[str, str] = {}
    """Settings of librdkafka's consumers. The simulator ignores them."""
    swarm: bool = False
    """Each seed runs only some of the clients."""
    timestamp_age: Annotated[float, Meta(gt=0, le=10**9)] | None = None
    """The timestamps of the records are this many seconds old, except those of `publish`."""
    padding_bytes: Annotated[int, Meta(ge=0, le=100_000)] = 0
    """Each record has a header of this many random bytes, except those of `publish`."""

    def for_seed(self, seed: int) -> Workload:
        """Return the clients of a seed. With `swarm`, these are one producer and one other choice from the lists.

        Clients that are always present can hide each other's bugs (Groce et al., Swarm Testing, 2012).
        """
        if not self.swarm:
            return self
        rng = random.Random(f"{seed} swarm")
        padded = [kind for kind in self.producers if kind != "publish"] if self.padding_bytes else []
        producers = (rng.choice(padded or self.producers),)
        registers = replace(self, producers=producers, consumers=(), groups=())
        alone = replace(registers, offset_clients=0, kafka_offset_clients=0, metadata_clients=0)
        return rng.choice(
            [
                *(replace(alone, consumers=(consumer,)) for consumer in self.consumers),
                *(replace(alone, groups=(group,)) for group in self.groups),
                registers,
            ]
        )


class AppInput(_Section, frozen=True, omit_defaults=True):
    """A shell command that drives a service. The test runs it again and again, each time with a new $id."""

    command: Annotated[str, Meta(min_length=1)]
    """It prints the id of each request that the service has accepted, one per line."""
    service: str = ""
    """The compose service in which the command runs. By default, it runs where the test does."""


class AppResults(_Section, frozen=True, omit_defaults=True):
    """Where the effects of a service show: in a topic, or in the output of a shell command."""

    topic: str = ""
    """The test reads it with read_committed, and finds the id with `key`, `header`, `pointer` or `regex`."""
    key: bool = False
    """The id is the record's key."""
    header: str = ""
    """The header that has the id."""
    pointer: Annotated[str, Meta(pattern="^(/|$)")] = ""
    """A JSON pointer (RFC 6901) to the id in the value, such as "/order/id"."""
    regex: str = ""
    """Finds the id in the value: its first group, or else the whole match."""
    command: str = ""
    """It prints one id for each effect so far, one per line. The test runs it once a second."""
    service: str = ""
    """The compose service in which the command runs."""
    per_input: Annotated[int, Meta(ge=1, le=1000)] = 1
    """How many results one input has. The test only counts them, so a repeated one can hide a missing one."""

    def __post_init__(self) -> None:
        places = sum(map(bool, (self.key, self.header, self.pointer, self.regex)))
        if bool(self.topic) == bool(self.command):
            raise ValueError("results need either a `topic` or a `command`")
        if self.topic and (places != 1 or self.service):
            raise ValueError(
                f"say where the id is in {self.topic}, with only one of key = true, header, pointer, regex"
            )
        if self.command and places:
            raise ValueError("a command prints plain ids: remove key, header, pointer and regex")
        try:
            re.compile(self.regex)
        except re.error as error:
            raise ValueError(f"regex = {self.regex!r} is not a regular expression: {error}") from None


class AppWorkload(_Section, frozen=True):
    """The application under test: an `ottla.App` that runs inside the test, or a service in any language."""

    file: str = ""
    """The Python file with an `ottla.App`. The default app has a handler that fails for some records."""
    service: str = ""
    """A service of the compose project. Each of its containers is an instance."""
    command: str = ""
    """A shell command that runs one instance of a service."""
    instances: Annotated[int, Meta(ge=1, le=20)] = 2
    """How many times the test starts `command`."""
    topics: Annotated[tuple[str, ...], Meta(min_length=1, max_length=20)] = ("orders",)
    """The test creates those that are missing, and sends its records to the first."""
    key: str = "$key"
    """The key of each record, with the same placeholders as `value`."""
    value: str = "$n"
    """In a record, $n stands for its number, $id for a number that no other test uses, and $key for one of `keys`."""
    headers: dict[str, str] = {}
    """The same for its headers."""
    keys: Annotated[int, Meta(ge=1, le=10_000)] = 10
    """How many different keys there are."""
    rate: Annotated[float, Meta(ge=1, le=1000)] = 5
    """Inputs per second, besides the bursts before faults."""
    input: AppInput | None = None
    """Drives the service instead of the test's records."""
    results: AppResults | None = None
    """Where the effects of a service show."""
    dead_letters: str | AppResults = ""
    """The topic of the dead letters. An `ottla.App` has that of its group by default, and a service has none."""
    promise: Literal["at-least-once", "exactly-once"] = "at-least-once"
    """With `exactly-once`, a repeated result fails the test."""
    ordered: bool | None = None
    """Whether the order of each key is promised. By default, only an `ottla.App` promises it."""
    longest_pause_seconds: Seconds | None = None
    """The longest time in which inputs may wait while none of their partition gets its result."""
    group: str = ""
    """The service's consumer group. By default, it is the only one that reads the first topic."""
    session_timeout_seconds: Annotated[float, Meta(gt=0, le=3600)] = 45
    """How long the cluster waits for a silent instance. A pause or a cut of an instance lasts longer."""
    delivery_timeout_seconds: Annotated[float, Meta(gt=0, le=3600)] | None = None
    """When the service's producer gives up on a record. The test ends with a longer outage of all nodes."""
    quiet_seconds: Seconds | None = None
    """How long no result may have arrived before a missing one counts as lost: a session timeout, at least 10 s."""
    restart_every: Annotated[float, Meta(ge=1)] | None = None
    """Seconds after which an `ottla.App` is stopped and started."""
    redeliver: Annotated[float, Meta(ge=0, le=0.5)] = 0.05
    """The share of successful first attempts that are repeated, as after a crash."""

    @property
    def is_service(self) -> bool:
        """Whether the application runs outside the test, which then sees only its results."""
        return bool(self.service or self.command)

    @property
    def promises_order(self) -> bool:
        """`ordered`, or its default."""
        return not self.is_service if self.ordered is None else self.ordered

    @property
    def quiet_s(self) -> float:
        """`quiet_seconds`, or its default, which lets a lock or a session expire."""
        return self.quiet_seconds or max(QUIET_MIN_S, self.session_timeout_seconds)

    @property
    def outage_s(self) -> float:
        """How long all nodes are down so that the service's sends fail, or 0 for no such outage."""
        return self.delivery_timeout_seconds + DELIVERY_MARGIN_S if self.delivery_timeout_seconds else 0

    def __post_init__(self) -> None:
        if sum(map(bool, (self.file, self.service, self.command))) > 1:
            raise ValueError("set only one of file, service and command")
        if not self.command:
            self._refuse("applies only to `command`; compose sets the replicas of a service", "instances")
        if not self.is_service:
            keys = "input", "results", "promise", "longest_pause_seconds", "group", "session_timeout_seconds"
            self._refuse("needs a `service` or a `command`", *keys, "delivery_timeout_seconds", "quiet_seconds")
            if not isinstance(self.dead_letters, str):
                raise ValueError("the `dead_letters` of an ottla.App are the name of a topic")
            return
        self._refuse("applies only to `file`; use faults with the role app", "restart_every", "redeliver")
        if self.results is None:
            raise ValueError('a service needs `results`, such as { topic = "invoices", pointer = "/order" }')
        self._check_input()
        self._check_promises(self.results)

    def _refuse(self, reason: str, *keys: str) -> None:
        for field in fields(self):
            default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
            if field.name in keys and getattr(self, field.name) != default:
                raise ValueError(f"`{field.name}` {reason}")

    def _check_input(self) -> None:
        if self.input is not None:
            self._refuse(
                "describes the test's own records, which `input` replaces", "topics", "key", "value", "headers"
            )
            if self.dead_letters and isinstance(self.dead_letters, str):
                raise ValueError('with `input`, say where a dead letter has its id: { topic = "...", pointer = "/id" }')
        elif not any(re.search(r"\$(id\b|\{id\})", text) for text in (self.key, self.value, *self.headers.values())):
            raise ValueError("""each record needs its id: put $id into it, as in value = '{"id": $id}'""")
        if not self.service and any(table and table.service for table in (self.input, self.results)):
            raise ValueError("a command can run in a compose service only if the app is a `service`, too")
        if isinstance(self.dead_letters, AppResults) and (self.dead_letters.command or self.dead_letters.per_input > 1):
            raise ValueError("`dead_letters` takes only a topic and the place of the id")

    def _check_promises(self, results: AppResults) -> None:
        """Refuse promises that the results cannot show, because the test would pass without checking them."""
        if self.input is None and results.topic == self.topics[0]:
            raise ValueError(f"the test's own records in {results.topic} would count as results: name another topic")
        if self.ordered and (results.command or self.input):
            raise ValueError("`ordered` can be checked only for the test's own records, with results in a topic")
        if self.ordered and not re.fullmatch(r"[^$]*(\$(key\b|\{key\})[^$]*)*", self.key):
            raise ValueError(
                f"with key = {self.key!r}, no two records have the same key: remove `ordered`, or use $key"
            )
        if results.command and (self.longest_pause_seconds or COMMAND_WAIT_MIN_S) < COMMAND_WAIT_MIN_S:
            raise ValueError(
                f"a command cannot measure waits below {COMMAND_WAIT_MIN_S:g} s: raise `longest_pause_seconds`"
            )


class TransactionWorkload(_Section, frozen=True):
    """Processors that read each other's records and write new ones in transactions, on three new topics."""

    processors: Annotated[tuple[ProcessorKind, ...], Meta(min_length=1, max_length=20)] = ("grpc", "kafka")
    """`kafka-890` runs only in the simulator. `publish` calls PublishAtomic, and reads no input."""
    readers: Annotated[tuple[ConsumerKind, ...], Meta(min_length=1, max_length=5)] = ("grpc", "kafka")
    """These read the three topics with read_committed."""
    rate: Annotated[float, Meta(ge=0.05, le=100)] = 5
    """The most transactions per second of each processor, on average."""
    timeout_seconds: Annotated[float, Meta(ge=1, le=900)] = 5
    """Their transaction.timeout.ms."""
    endings: Annotated[dict[Ending, Annotated[int, Meta(ge=1, le=10**6)]], Meta(min_length=1)] = msgspec.field(
        default_factory=lambda: {"commit": 75, "abort": 15, "timeout": 1, "zombie": 4, "kill": 4, "abandon": 1}
    )
    """The weight of each ending."""
    late_requests: Annotated[float, Meta(ge=0, le=0.5)] = 0.0
    """The share of the requests for transactions that the simulator delivers late or again."""
    topic_config: dict[str, str] = {}
    """Settings of all three topics."""


class ShareWorkload(_Section, frozen=True):
    """A share group that reads the topic of the workload, and with read_committed those of the transactions."""

    members: Annotated[tuple[Literal["kafka", "kafka-wire"], ...], Meta(min_length=1, max_length=20)] = ("kafka",) * 3
    """`kafka` is librdkafka. `kafka-wire` is the test's own client, which the simulator always uses."""
    lock_seconds: Annotated[float, Meta(ge=1, le=3600)] = 15
    """The share.record.lock.duration.ms. Less than 15 s needs group.share.min.record.lock.duration.ms."""
    delivery_limit: Annotated[int, Meta(ge=2, le=25)] = 5
    """The share.delivery.count.limit."""
    actions: Annotated[dict[ShareAction, Annotated[int, Meta(ge=1, le=10**6)]], Meta(min_length=1)] = msgspec.field(
        default_factory=lambda: {"acknowledge": 998, "close": 1, "kill": 1}
    )
    """The weight of each action."""


class TimerWorkload(_Section, frozen=True):
    """Clients that schedule, replace and cancel records, and keep a cron schedule each."""

    clients: Annotated[int, Meta(ge=1, le=100)] = 2
    """Each has names of its own."""
    rate: Annotated[float, Meta(ge=0.05, le=1000)] = 2
    """The most calls per second of each client, on average."""


class CounterWorkload(_Section, frozen=True):
    """Clients that increment the same counters with Read and PublishConditional."""

    clients: Annotated[int, Meta(ge=1, le=100)] = 4
    """Of every four, one reads only one key, and one uses the SDK's Table."""
    keys: Annotated[int, Meta(ge=1, le=10_000)] = 3
    """The number of counters."""
    rate: Annotated[float, Meta(ge=0.05, le=1000)] = 5
    """The most increments per second that each client attempts, on average."""
    topic_config: dict[str, str] = {}
    """Settings of their topic."""


class OrderWorkload(_Section, frozen=True):
    """Clients that read the same orders with Get, and change them together with a job and a timer."""

    clients: Annotated[int, Meta(ge=1, le=20)] = 4
    """Every other one only reads."""
    keys: Annotated[int, Meta(ge=1, le=100)] = 3
    """The number of orders."""
    rate: Annotated[float, Meta(ge=0.05, le=1000)] = 5
    """The most reads or changes per second of each client, on average."""
    overwrites: Annotated[float, Meta(ge=0, le=1)] = 0.1
    """The share of the writes that are a plain Publish."""
    topic_config: dict[str, str] = {}
    """Settings of the orders' topic."""


class JobWorkload(_Section, frozen=True):
    """A job queue with busy keys, whose workers have outages. It needs the simulator."""

    call: Literal["pull", "consume"] = "pull"
    """How the workers get their jobs."""
    workers: Annotated[int, Meta(ge=1, le=20)] = 2
    """Each runs its jobs concurrently."""
    rate: Annotated[float, Meta(ge=0.5, le=1000)] = 2
    """Jobs per second, besides the backlog of the busy keys and the jobs between it."""
    outage_every: Annotated[float, Meta(ge=1, le=86_400)] = 6
    """The average seconds between two outages, in which the workers nack every job."""
    control_every: Annotated[float, Meta(ge=0, le=86_400)] = 0
    """The average seconds between an operator's pauses and purges. Pull also gets limits. 0: there is no operator."""


class StorageWorkload(_Section, frozen=True):
    """Clients whose records are compacted, deleted, tiered and restored. Each knows what its topics must contain."""

    topics: tuple[StorageTopic, ...] = ()
    """The kinds of topics. Each gets a client of its own."""
    rate: Annotated[float, Meta(ge=0.05, le=1000)] = 3
    """The most records per second of each client, on average."""


class SimulatorOptions(_Section, frozen=True):
    """What only the simulator can do. With this table, a run ends with a scrub and with a check of the idle cluster."""

    yield_chance: Annotated[float, Meta(ge=0, le=1)] = 0.0
    """How often long work of a node yields to the event loop where it may."""
    large_records: bool = False
    """The producers `grpc` and `kafka` send compressed records that are too large to decode on the event loop."""
    hosts: Annotated[int, Meta(ge=3, le=9)] | None = None
    """The nodes share this many hosts, and the first node of each host votes."""
    uneven_hosts: bool = False
    """With `hosts`, all nodes that do not vote run on the first host."""
    safe_stop_seconds: Annotated[float, Meta(ge=0, le=600)] = 0.0
    """How long a node that shuts down waits until the cluster can spare it."""
    cold_reads: bool = False
    """Files leave the page cache again and again."""
    slow_lookups: bool = False
    """The name lookups of some nodes take up to five seconds, again and again."""
    frequent_checkpoints: bool = False
    """Each log with new records gets a checkpoint every second, and a power cut waits for one."""
    flaky_store: bool = False
    """The object store is slow, loses requests, and has outages."""
    damaging_store: bool = False
    """The object store confirms some uploads of records, but loses or damages them."""
    store_rollbacks: bool = False
    """The object store loses what was written in the last seconds, now and then."""
    restores: Annotated[int, Meta(ge=0, le=10)] = 0
    """How many restore points are restored into new clusters at the end."""
    idle_faults: tuple[str, ...] = ()
    """Kinds of faults. One of them lasts while the idle cluster is checked."""

    def __post_init__(self) -> None:
        if self.uneven_hosts and self.hosts is None:
            raise ValueError("uneven_hosts needs nodes that share hosts: set `hosts`, too")


class Feature(_Section, frozen=True):
    """A part of a scenario that only some seeds have."""

    name: str
    """The output and the report show it."""
    chance: Annotated[float, Meta(ge=0, le=1)]
    """The share of the seeds that have it, among those with the required feature."""
    adds: dict[str, Any]
    """Keys and tables of a scenario. Tables are merged, lists are appended, and other values are replaced."""
    requires: str = ""
    """The name of an earlier feature."""
    excludes: str = ""
    """The name of an earlier feature whose seeds never have this one."""


class FaultRule(_Section, frozen=True):
    """Faults to inject: each kind on each role."""

    kinds: Annotated[tuple[str, ...], Meta(min_length=1)]
    """What happens."""
    roles: Annotated[tuple[NodeRole, ...], Meta(min_length=1)] = ("any",)
    """To whom it happens. A role is looked up when its fault begins."""
    seconds: Seconds = 2.0
    """How long a fault lasts."""
    at: Annotated[float, Meta(ge=0, le=86_400)] | None = None
    """Inject the fault once, this many seconds after the start, instead of repeatedly."""
    seed: int | None = None
    """Decides what the role leaves open, and the strength. By default it is drawn from the scenario's seed."""
    amount: Annotated[float, Meta(ge=-(10**9), le=10**9)] | None = None
    """The strength: seconds for delays, stalls and clock jumps, bytes per second for throttle, else a fraction."""
    files: Annotated[str, Meta(min_length=1, max_length=200)] | None = None
    """The pattern of the files that may be damaged."""
    damage: ReplicaDamage | None = None
    """What a fault does to a replica; by default the seed decides."""
    once: bool = False
    """Inject only one of the kinds on one of the roles, at a time that the seed decides."""
    lasting: bool = False
    """The fault begins in a healthy cluster, whose service must become normal again while the fault lasts."""
    until_failover: bool = False
    """After `seconds`, the fault goes on until other nodes have the node's roles and all clients are served again."""

    def __post_init__(self) -> None:
        if self.until_failover and {"all", "host"} & {*self.roles}:
            raise ValueError("a fault with until_failover needs a role of one node")
        if self.lasting and (self.seconds < LASTING_MIN_S or {"all", "host"} & {*self.roles}):
            raise ValueError(f"a lasting fault needs a role of one node, and seconds = {LASTING_MIN_S:g} or more")
        if self.amount is None:
            return
        has_sign = all(kind.startswith("clock-") for kind in self.kinds)
        if (abs(self.amount) if has_sign else self.amount) < AMOUNT_MIN:
            raise ValueError(f"amount = {self.amount:g} is below {AMOUNT_MIN:g}; only clock faults may be negative")


class Guarantees(_Section, frozen=True):
    """Limits of time. The checkers for lost, duplicated and reordered records always apply."""

    recovery_seconds: Seconds = 60.0
    """How soon the cluster and every client must work again after a fault has ended."""
    downtime_seconds: Seconds | None = None
    """The longest time in which a producer may get no acknowledgement from a partition."""
    read_downtime_seconds: Seconds | None = None
    """The same for a consumer or a group that waits for a record."""
    availability: Annotated[float, Meta(ge=0, le=1)] = 0.0
    """The required share of the time without downtime."""
    acks_per_second: Annotated[int, Meta(ge=0)] = 0
    """The required throughput of all producers together, outside failovers."""
    stable_leaders: bool = False
    """No leader may change."""
    no_slow_nodes: bool = False
    """The cluster may not judge any node to be slow."""


class ChaosScenario(_Section, frozen=True):
    """Everything that defines a test, except the cluster that it runs on."""

    name: str = ""
    """By default, that of the file."""
    description: str = ""
    """For readers of the report."""
    seed: int | None = None
    """Decides the faults. By default it is random."""
    seconds: Seconds = 60.0
    """How long faults are injected. A service may need longer."""
    nodes: Annotated[int, Meta(ge=3, le=9)] = 3
    """The size of a cluster that the test starts itself."""
    fault_every: Annotated[float, Meta(ge=0.5, le=86_400)] = 5.0
    """Seconds from the start of a fault to the start of the next."""
    overlap: bool = False
    """Faults begin at random times and do not wait for the cluster to recover. Damage never overlaps."""
    host_load: Annotated[float, Meta(ge=0, le=1)] = 0.0
    """The share of each core that other programs use, while the test runs its own processes."""
    node_config: dict[str, str] = {}
    """Settings of the nodes that the test starts itself."""
    workload: Workload = Workload()
    app: AppWorkload | None = None
    transactions: TransactionWorkload | None = None
    shares: ShareWorkload | None = None
    counters: CounterWorkload | None = None
    orders: OrderWorkload | None = None
    timers: TimerWorkload | None = None
    jobs: JobWorkload | None = None
    storage: StorageWorkload | None = None
    simulator: SimulatorOptions | None = None
    faults: tuple[FaultRule, ...] = ()
    guarantees: Guarantees = Guarantees()
    features: tuple[Feature, ...] = ()
    chosen_features: tuple[str, ...] = ()
    """The names of the features that a seed has added, for reports."""

    def with_features_of(self, seed: int) -> ChaosScenario:
        """Return the scenario of one seed. Raises msgspec.ValidationError if its features make it invalid."""
        names: list[str] = []
        for feature in self.features:
            # Each feature has its own generator, so that a new feature does not change the others of a seed.
            is_drawn = random.Random(f"{seed} feature {feature.name}").random() < feature.chance
            if is_drawn and feature.requires in ("", *names) and feature.excludes not in names:
                names.append(feature.name)
        return self.with_features(*names)

    def with_features(self, *names: str) -> ChaosScenario:
        """Return the scenario with these features and no others. Raises msgspec.ValidationError."""
        if not self.features:
            return self
        values = msgspec.to_builtins(replace(self, features=(), chosen_features=names))
        additions = {feature.name: feature.adds for feature in self.features}
        for name in names:
            values = _merged(values, additions[name])
        return msgspec.convert(values, ChaosScenario)

    @property
    def hosts(self) -> list[tuple[int, ...]]:
        """The ids of the nodes on each host, for a cluster that the test starts. The first of each is a voter."""
        count = min(self.nodes, (self.simulator and self.simulator.hosts) or self.nodes)
        if self.simulator and self.simulator.uneven_hosts:
            return [(1, *range(count + 1, self.nodes + 1)), *((node,) for node in range(2, count + 1))]
        return [tuple(range(first, self.nodes + 1, count)) for first in range(1, count + 1)]

    @property
    def service(self) -> AppWorkload | None:
        """The app, if it is a service that runs outside the test."""
        return self.app if self.app is not None and self.app.is_service else None

    @property
    def waits_for_failovers(self) -> bool:
        """Whether any fault has `until_failover`."""
        return any(rule.until_failover for rule in self.faults)

    @property
    def needs_kill_after_commit(self) -> bool:
        """Whether a kill that misses the moment after a commit is repeated, and counts for the verdict."""
        return any("kill" in rule.kinds and APP_ROLE in rule.roles and not rule.once for rule in self.faults)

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
        for each in (self.timers, self.counters, self.orders):
            if each is not None:
                records += self.seconds * each.rate * each.clients
        if self.jobs is not None:
            records += self.seconds * self.jobs.rate
        if self.storage is not None:
            records += self.seconds * self.storage.rate * len(self.storage.topics)
        if records > RECORDS_MAX:
            raise ValueError(f"{records:,.0f} records exceed the limit of {RECORDS_MAX:,}: lower the rate or the time")
        if self.service and not self.faults:
            raise ValueError('a service needs [[faults]], such as kinds = ["kill"] with roles = ["app", "leader"]')
        for number, feature in enumerate(self.features):
            for relation, other in (("requires", feature.requires), ("excludes", feature.excludes)):
                if other not in ("", *(earlier.name for earlier in self.features[:number])):
                    raise ValueError(f"the feature {feature.name} {relation} {other}: define that one before it")


def _merged(old: Any, new: Any) -> Any:
    if isinstance(old, dict) and isinstance(new, dict):
        return old | {key: _merged(old.get(key), value) for key, value in new.items()}
    return [*old, *new] if isinstance(old, list | tuple) and isinstance(new, list) else new
