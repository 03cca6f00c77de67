"""Counters of a node. They are plain integers: `+=` on a slot costs a tenth of a metrics library's counter."""

from collections import Counter
from collections.abc import Collection, Container

from ottla.cluster.client_traffic import ClientKey, ClientTraffic
from ottla.common.histogram import Durations
from ottla.errors import ErrorCode

COUNTED_ITEMS_MAX = 200
"""The listeners look for errors in this many items of a response, so that a long one costs little time."""
BELOW_ACKS_ALL_KEY = "ottla.produces.below.acks.all"
"""Kafka's DescribeConfigs returns a topic's `produces_below_acks_all` under this key. A chaos test reads it there,
because the Kafka listener is the only one that it can reach in every cluster.
"""


class TopicCounters:
    """Counts the requests for one topic on this node. Bytes are those of the compressed record batches; for Consume
    and Pull, those of the uncompressed records.
    """

    __slots__ = (
        "bytes_in", "bytes_out", "failed_fetches", "failed_produces",
        "fetches", "produces", "produces_below_acks_all", "records_in", "records_out",
    )  # fmt: skip

    def __init__(self) -> None:
        self.produces = self.failed_produces = self.records_in = self.bytes_in = 0
        self.fetches = self.failed_fetches = self.records_out = self.bytes_out = 0
        self.produces_below_acks_all = 0
        """The appends with acks=0 or acks=1. Only clients make those: a node's own writes wait for all replicas."""

    def add(self, other: TopicCounters) -> None:
        """Add the counts of another instance."""
        for name in self.__slots__:
            setattr(self, name, getattr(self, name) + getattr(other, name))


class TrafficCounters:
    """Counts client requests for each topic of this node."""

    def __init__(self) -> None:
        self.topics: dict[str, TopicCounters] = {}
        self.others = TopicCounters()
        """Counts failures for topics that this node does not serve, and everything for deleted topics."""
        self.errors: Counter[ErrorCode] = Counter()
        """The errors of all requests, one for each partition or other item that has failed."""
        self.clients = ClientTraffic()

    def served(self, topic: str) -> TopicCounters:
        """Return the counters of a topic that this node has just served."""
        counters = self.topics.get(topic)
        if counters is None:
            counters = self.topics[topic] = TopicCounters()
        return counters

    def refused(self, topic: str) -> TopicCounters:
        """Return the counters for a refused request. The client may have invented the topic name, so no new entry is
        created.
        """
        return self.topics.get(topic, self.others)

    def count_failed_login(self, client: ClientKey, code: ErrorCode) -> None:
        """Count a login as a failed request. It never reaches the handlers, which count the others."""
        self.errors[code] += 1
        self.clients[client].requests += 1
        self.clients.count_error(client, code, "")

    def produces_below_acks_all(self, topic: str) -> int:
        """Return that count of a topic, without creating an entry for it."""
        return self.topics[topic].produces_below_acks_all if topic in self.topics else 0

    def retain_topics(self, topics: Container[str]) -> None:
        """Drop all other topics. The dropped counts stay in the total."""
        for topic in [topic for topic in self.topics if topic not in topics]:
            self.others.add(self.topics.pop(topic))

    def total(self) -> TopicCounters:
        """Return the sum over all topics, including deleted ones. It never decreases."""
        total = TopicCounters()
        for counters in (self.others, *self.topics.values()):
            total.add(counters)
        return total


class IsrChanges:
    """Counts how often the leaders on this node removed a replica from the ISR or added one."""

    __slots__ = ("expands", "shrinks")

    def __init__(self) -> None:
        self.shrinks = self.expands = 0

    def note(self, before: frozenset[int], after: Collection[int]) -> None:
        """Count one change of one partition's ISR."""
        self.shrinks += not before.issubset(after)
        self.expands += not before.issuperset(after)


class ConsumerCounters:
    """Counts, for Consume and Pull, the expired records, and the warnings that one key fills a read-ahead."""

    def __init__(self) -> None:
        self.expired = self.hot_keys = 0


class TransactionCounters:
    """Counts the transactions that this node's coordinators have completed. Timeouts also count as aborts."""

    def __init__(self) -> None:
        self.commits = self.aborts = self.timeouts = 0
        self.refusals = 0
        """The requests for which a coordinator had no room."""


class ShareCounters:
    """Counts the records that share groups have given up in the partitions that this node leads."""

    def __init__(self) -> None:
        self.over_delivery_limit = 0


class RequestDurations:
    """Records how long client requests took, by API name of the Kafka protocol."""

    def __init__(self) -> None:
        self.durations: dict[str, Durations] = {}
        self.writes = Durations()
        """The writes that have succeeded, of all APIs. Rejected ones are fast, and would make an outage look good."""

    def record_duration(self, name: str, duration_ns: int) -> None:
        """Record one answered request. The name comes from a fixed list, never from a client."""
        durations = self.durations.get(name)
        if durations is None:
            durations = self.durations[name] = Durations()
        durations.add(duration_ns)


class TlsCounters:
    """Counts the renewals and the failed handshakes of one listener with TLS."""

    def __init__(self) -> None:
        self.reloads = self.failed_reloads = self.failed_handshakes = 0
        self.is_outdated = False
        """Whether the files or settings are invalid, so that the listener uses older ones."""
        self.expiry_s: dict[str, float] = {}
        """When the first of its own certificates (`certificate`) and of its CAs (`ca`) expires, since the epoch."""


class GrpcQueueCounters:
    """Counts the calls that the gRPC listeners have refused because of overload."""

    def __init__(self) -> None:
        self.refused: Counter[tuple[str, str]] = Counter()
        """By queue and reason."""


class AuditCounters:
    """Counts the events of the audit log by kind, whether or not they are written, and those that had no room."""

    def __init__(self) -> None:
        self.events: Counter[str] = Counter()
        self.dropped = 0


class NodeCounters:
    """Holds all counters of a node. It is created first and passed to all parts that count."""

    def __init__(self) -> None:
        self.requests = RequestDurations()
        self.traffic = TrafficCounters()
        self.isr_changes = IsrChanges()
        self.consumers = ConsumerCounters()
        self.shares = ShareCounters()
        self.grpc_queues = GrpcQueueCounters()
        self.tls: dict[str, TlsCounters] = {}
        """The counters of each listener with TLS, by its name."""
        self.audit: AuditCounters | None = None
        """The counters of the audit log; None on a node without security settings."""
        self.commits = Durations()
        """Time until metadata records are committed and applied."""
        self.loop_delays = Durations()
        """Delay between the due time of a callback and its execution."""
