"""The history of a test: everything that clients did and saw, and the faults. `history.jsonl` has one event per line.

Times are seconds since the start of the test, on one monotonic clock. An operation is recorded when it ends. Its status
is Jepsen's: "ok", "fail" (it certainly had no effect), or "info" (it may take effect, also later).
"""

import math
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Annotated, Literal, NamedTuple, cast

import msgspec

from ottla.chaos.errors import ChaosError
from ottla.chaos.scenario import ChaosScenario, Ending, FaultMoment
from ottla.common.wording import named_nodes

ERROR_MAX = 200
"""The length of an error message in the history."""
WITHHELD = "is delayed in the network"
"""The end of the error of a request that a simulated client has withheld on purpose."""

OpStatus = Literal["ok", "fail", "info"]
Time = Annotated[float, msgspec.Meta(ge=0, le=1_000_000)]
Polled = tuple[int, int, str]
"""The partition, offset and value of a record."""
AcknowledgeName = Literal["accept", "release", "reject", "renew"]


class HistoryEvent(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """Something that happened, or ended, at `time`."""

    time: Time


class RunStarted(HistoryEvent, frozen=True, tag="run"):
    """Describes the test."""

    scenario: ChaosScenario
    cluster: str
    nodes: tuple[int, ...]
    watches: tuple[str, ...] = ()
    """The violations that the test can observe."""
    environment: dict[str, str] = {}
    """The command, the versions and the host."""
    planned_faults: int = 0
    """How many faults the test injects if the cluster recovers from each at once."""
    instances: tuple[str, ...] = ()
    """The names of the instances of the service under test."""
    required_faults: tuple[tuple[str, str], ...] = ()
    """The kind and role of each fault that must run before a service can pass."""


class ClientStarted(HistoryEvent, frozen=True, tag="client"):
    """Declares what a client is promised. Clients without a declaration are idempotent, ordered and in no group."""

    client: str
    reads: bool = False
    group: str = ""
    idempotent: bool = True
    ordered: bool = True
    bumps_epoch: bool = False
    """After a delivery timeout, the producer sends all other unacknowledged records again with a new producer epoch. No
    broker can detect these duplicates (librdkafka's issue 4953).
    """
    settings: dict[str, str] = {}
    """Where the client differs from the defaults of its library."""
    lease_s: Time = 0
    """For how long no other member of its group gets a record that it has received; 0 without leases."""
    timeout_s: Time = 0
    """How long it waits for a silent node before it asks another one; 0 if that is unknown."""


class TopicDescribed(HistoryEvent, frozen=True, tag="topic"):
    """The settings that decide how safe the test's topic, or a topic of the service, is."""

    topic: str
    replicas: int
    config: dict[str, str]


class ClientsReady(HistoryEvent, frozen=True, tag="ready"):
    """All clients have begun to work. Earlier waits are not downtime."""


class SendOp(HistoryEvent, frozen=True, tag="send"):
    """A producer sent a record. Its value is unique in the history."""

    start: Time
    client: str
    partition: int
    value: str
    status: OpStatus
    offset: int = -1
    """It is -1 if the client has not learned it."""
    error: str = ""


class PollOp(HistoryEvent, frozen=True, tag="poll"):
    """A consumer received records, or an error."""

    client: str
    records: tuple[Polled, ...]
    error: str = ""


class ReadOp(HistoryEvent, frozen=True, tag="read"):
    """A Read call has ended. It continued the client's previous call, unless that was out of range."""

    start: Time
    client: str
    topic: str
    records: tuple[Polled, ...]
    """The client's polls have them, too."""
    caught_up_after: int = -1
    """How many records had arrived with `caught_up`, or -1 without it."""
    out_of_range: str = ""
    """The reason, if the call ended with OUT_OF_RANGE."""


class AssignOp(HistoryEvent, frozen=True, tag="assign"):
    """A group assigned partitions to a member, which continues at the committed offsets."""

    client: str
    partitions: tuple[int, ...]


class CommitOp(HistoryEvent, frozen=True, tag="commit"):
    """A member committed the next offsets to read, by partition."""

    start: Time
    client: str
    offsets: dict[int, int]
    status: OpStatus
    error: str = ""


class RegisterOp(HistoryEvent, frozen=True, tag="register"):
    """A client read or wrote a single value, which is None at first. "cas" writes only if it finds `expected`."""

    start: Time
    client: str
    key: str
    function: Literal["read", "write", "cas"]
    value: int | None
    status: OpStatus
    expected: int | None = None


class AppRecordSent(HistoryEvent, frozen=True, tag="app-send"):
    """An input of the app: a record, or a request of the input command. The numbers of a key follow its order."""

    number: int
    key: str
    id: str = ""
    """Identifies the input in the results of a service."""
    start: Time = 0
    partition: int = -1
    """It is -1 for a request, whose partition and offset the test does not know."""
    offset: int = -1
    status: OpStatus = "ok"
    """It is "info" without an acknowledgement: the input may have an effect, but is promised none."""


class AppResultSeen(HistoryEvent, frozen=True, tag="app-result"):
    """The number of results of an id has changed. It falls if a command no longer prints an effect."""

    id: str
    count: int
    after: Time
    """The last time at which the old number was certainly right. A command shows results late."""
    partition: int = -1
    offset: int = -1
    is_dead_letter: bool = False


class AppLogged(HistoryEvent, frozen=True, tag="app-log"):
    """An instance of the service has printed a line."""

    instance: str
    text: str


class HandlerOp(HistoryEvent, frozen=True, tag="handler"):
    """A handler was called with a record. The status is "info" if its batch partly failed."""

    start: Time
    number: int
    status: OpStatus
    error: str = ""


class KillAimed(HistoryEvent, frozen=True, tag="kill-aimed"):
    """The test has tried to kill a service just after a commit, while inputs were waiting."""

    outcome: Literal["landed", "missed", "too fast"]
    """It is "too fast" if the kill missed, and the service has kept up with the highest rate of inputs."""
    advice: str = ""
    """What the user can change, so that the kill lands."""


class AcksCounted(HistoryEvent, frozen=True, tag="acks-counted"):
    """A node was asked how many writes to a topic it has accepted with acks=0 or acks=1 since its start."""

    node: int
    topic: str
    count: int | None
    """None if the request has failed, or if the node has no such count."""
    error: str = ""


class AppFinished(HistoryEvent, frozen=True, tag="app-finished"):
    """The app has had its time to finish all records, after the last fault."""

    dead_letters: tuple[int, ...] = ()
    """The numbers of the records that an `ottla.App` has given up."""
    committed: dict[int, int] = {}
    """The offsets that the group of a service had committed before the quiet period, by partition of its input."""
    has_kept_members: bool = False
    """Whether that group is known to still have all members that it had when the outage for failed sends began."""


class TransactionWrite(NamedTuple):
    """A record of a transaction. Its value is unique."""

    topic: str
    partition: int
    value: str
    key: str = ""
    """Only the records of a compacted topic have one."""
    offset: int = -1
    """It is -1 if the client has not learned it."""


class TransactionOp(HistoryEvent, frozen=True, tag="transaction"):
    """A transaction has ended for its client."""

    start: Time
    client: str
    """Stands for one transactional id if the client is `ordered`."""
    ending: Ending
    status: OpStatus
    """"ok" means that the commit was acknowledged, and "fail" that the transaction cannot have committed."""
    writes: tuple[TransactionWrite, ...]
    reads: tuple[str, ...] = ()
    """The values whose offsets the transaction commits."""
    error: str = ""

    def __str__(self) -> str:
        return f"the transaction of {self.client} at {self.start:.3f} s"


class CommittedPollOp(HistoryEvent, frozen=True, tag="committed-poll"):
    """A consumer with read_committed received records of transactions, or an error."""

    client: str
    topic: str
    records: tuple[Polled, ...]
    error: str = ""


class DeleteRecordsOp(HistoryEvent, frozen=True, tag="delete-records"):
    """The test asked to delete the records below an offset. After an error, they may be deleted, too."""

    topic: str
    partition: int
    offset: int
    error: str = ""


class TransactionsFinished(HistoryEvent, frozen=True, tag="transactions-finished"):
    """The last transaction has written to every partition, and these readers have had their time to receive it."""

    readers: tuple[str, ...]


class Delivery(NamedTuple):
    """A record as a share consumer receives it."""

    offset: int
    value: str
    delivery_count: int


class ShareFetchOp(HistoryEvent, frozen=True, tag="share-fetch"):
    """A member of the share group acquired records. After an error, it may have acquired some without seeing them."""

    start: Time
    client: str
    topic: str
    """It is empty for the topic of the workload."""
    partition: int
    records: tuple[Delivery, ...]
    error: str = ""
    is_refused: bool = False
    """The node has sent the error, or has refused the connection. So no response with records was lost."""


class ShareAcknowledgeOp(HistoryEvent, frozen=True, tag="share-acknowledge"):
    """A member acknowledged the records of a fetch, each with its own type."""

    start: Time
    fetch: ShareFetchOp
    types: tuple[AcknowledgeName, ...]
    status: OpStatus
    error: str = ""

    def __post_init__(self) -> None:
        if len(self.types) != len(self.fetch.records):
            raise ValueError(f"{len(self.types)} types for {len(self.fetch.records)} records")


class StartOffsetObserved(HistoryEvent, frozen=True, tag="start-offset"):
    """The share group reports that all records of a partition below an offset are complete."""

    topic: str
    partition: int
    offset: int


class SharesFinished(HistoryEvent, frozen=True, tag="shares-finished"):
    """The share group has had its time to complete all records, after the last fault and the last send."""


class FinalRead(HistoryEvent, frozen=True, tag="final-read"):
    """A new consumer has read all partitions to their ends, after the last fault and the last send."""

    client: str


class FaultInjected(HistoryEvent, frozen=True, tag="fault"):
    """A fault lasted from `start` to `time`."""

    start: Time
    kind: str
    role: str
    nodes: tuple[int, ...]
    evidence: str = ""
    """The observed effect; empty if there was none."""
    lasting: bool = False
    """The service must become normal again while the fault lasts."""
    instances: tuple[str, ...] = ()
    """The instances of the service under test, if the fault hit those instead of nodes."""
    command_s: Time = 0
    """How long the command took that began the fault. The fault took effect at an unknown moment of that time."""
    fails_sends: bool = False
    """This is the last fault: an outage that lasts longer than the service's delivery timeout."""
    moment: FaultMoment | None = None
    """The moment at which this fault of all instances was aimed."""

    def __str__(self) -> str:
        if self.instances:
            return f"{self.kind} on {', '.join(self.instances)} at {self.start:.1f} s"
        role = "" if self.role.startswith(("any", "all", "node")) else f" ({self.role.replace(':', ' of partition ')})"
        return f"{'lasting ' * self.lasting}{self.kind} on {named_nodes(self.nodes)}{role} at {self.start:.1f} s"


class PartitionObserved(HistoryEvent, frozen=True, tag="partition"):
    """The metadata of a partition has changed."""

    partition: int
    leader: int
    """It is -1 while there is no leader."""
    epoch: int
    isr: tuple[int, ...]
    replicas: tuple[int, ...]


class ControllerObserved(HistoryEvent, frozen=True, tag="controller"):
    """The metadata quorum has a new leader."""

    node: int
    term: int


class HostObserved(HistoryEvent, frozen=True, tag="host"):
    """Measures how busy the host is."""

    stall: Time
    """The seconds by which the test's own timers were late in all, since the last sample about a second ago."""
    load: float
    """The load average per core."""


ViolationName = Literal[
    "crash", "invariant", "no-recovery", "no-failover", "app-check", "unrepaired", "wrong-read", "wrong-restore",
    "judged-slow", "wrong-timer", "lost-update", "torn-change", "wrong-job", "stalled-queue",
]  # fmt: skip


class ViolationObserved(HistoryEvent, frozen=True, tag="violation"):
    """The test saw an anomaly that no client operation shows, such as a node that ended by itself."""

    name: ViolationName
    text: str


class WarningRaised(HistoryEvent, frozen=True, tag="warning"):
    """A part of the scenario was replaced or left out, because the cluster does not support it."""

    text: str


class RunAborted(HistoryEvent, frozen=True, tag="aborted"):
    """The test could not be completed."""

    reason: str


_DECODER: msgspec.json.Decoder[HistoryEvent] = msgspec.json.Decoder(
    RunStarted | ClientStarted | SendOp | PollOp | AssignOp | CommitOp | RegisterOp | FinalRead | FaultInjected
    | PartitionObserved | ControllerObserved | HostObserved | ViolationObserved | RunAborted | ClientsReady
    | AppRecordSent | AppResultSeen | AppLogged | HandlerOp | AppFinished | WarningRaised | TopicDescribed
    | TransactionOp | CommittedPollOp | DeleteRecordsOp | TransactionsFinished
    | ShareFetchOp | ShareAcknowledgeOp | StartOffsetObserved | SharesFinished | ReadOp | KillAimed | AcksCounted
)  # fmt: skip


class History:
    """The events of a finished test, ordered by time."""

    def __init__(self, events: Iterable[HistoryEvent]) -> None:
        self.events = sorted(events, key=lambda event: event.time)
        self._by_type: dict[type[HistoryEvent], list[HistoryEvent]] = {}
        for event in self.events:
            self._by_type.setdefault(type(event), []).append(event)
        self.faults = sorted(self.of_type(FaultInjected), key=lambda fault: fault.start)
        """Ordered by their starts."""
        self.outage_at = min((fault.start for fault in self.faults if fault.fails_sends), default=math.inf)
        """When the test began to make a service's sends fail. From then on, only the recovery has a time limit."""
        self.ready_at = max((ready.time for ready in self.of_type(ClientsReady)), default=0.0)
        self.end = self.events[-1].time if self.events else 0.0
        self.run = next(iter(self.of_type(RunStarted)), RunStarted(0, ChaosScenario("history"), "a cluster", ()))
        first_fault_at = self.faults[0].start if self.faults else self.end
        self.warm_up_end = first_fault_at if self.run.planned_faults else 0.0
        """When the first fault began. A test that plans no faults has no warm-up."""
        self._clients = {client.client: client for client in self.of_type(ClientStarted)}

    def of_type[E: HistoryEvent](self, kind: type[E]) -> Sequence[E]:
        """Return all events of one type."""
        return cast("Sequence[E]", self._by_type.get(kind, ()))

    def warm_up_explains(self, start: float, end: float, limit_s: float) -> bool:
        """Return whether a wait stays within a limit without its part before the first fault."""
        return start < self.warm_up_end and end - self.warm_up_end <= limit_s

    @cached_property
    def final_values(self) -> set[str]:
        """The values that the final read has found in the log."""
        finals = {final.client for final in self.of_type(FinalRead)}
        return {value for poll in self.of_type(PollOp) if poll.client in finals for _, _, value in poll.records}

    def client(self, name: str) -> ClientStarted:
        """Return the declaration of a client."""
        return self._clients.get(name) or ClientStarted(0, name)


def encode_events(events: Iterable[HistoryEvent]) -> bytes:
    """Return lines for `history.jsonl`."""
    return msgspec.json.Encoder().encode_lines(events)


def decode_history(lines: Iterable[bytes]) -> History:
    """Parse the lines of a `history.jsonl`. A test that was killed may have left half a line. Raises ChaosError."""
    events = []
    for number, line in enumerate(lines, 1):
        try:
            if line.strip():
                events.append(_DECODER.decode(line))
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            if events and not line.endswith(b"\n") and "truncated" in str(error):
                events.append(RunAborted(events[-1].time, f"line {number} of the history is incomplete"))
                continue
            raise ChaosError(f"line {number} of the history is invalid: {error}; see docs/chaos/verdicts.md") from None
    return History(events)
