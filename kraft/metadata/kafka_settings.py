"""The settings of Apache Kafka that Ottla does not have: each one is ignored or refused.

The lists cover the broker settings of Kafka 2.8 to 4.4, and the topic settings of 4.4.
A `*` in a key stands for any text. A key that holds a secret is always refused, so that it never reaches a log.
"""

import fnmatch
import re
from collections.abc import Iterable
from functools import cache
from types import MappingProxyType
from typing import NamedTuple

from ottla.kraft.metadata.config_engine import KEY_LENGTH_MAX

OTHER_SPELLINGS = MappingProxyType(
    {
        "broker.id": "node.id",
        "log.dirs": "log.dir",
        "log.retention.hours": "log.retention.ms",
        "log.retention.minutes": "log.retention.ms",
        "log.roll.hours": "log.roll.ms",
    }
)
"""Kafka's other names for keys of Ottla. As in Kafka, they work only at startup."""

NO_DEAD_LETTERS = (
    "share groups have no dead-letter queue (KIP-1191): use `Pull` or a handler for that (docs/kafka/groups.md)"
)

IGNORED = MappingProxyType(
    {
        "Threads, buffers and caches of Kafka's implementation": """
            background.threads num.io.threads num.network.threads num.recovery.threads.per.data.dir
            num.replica.alter.log.dirs.threads num.replica.fetchers group.coordinator.threads
            group.coordinator.background.threads group.coordinator.cached.buffer.max.bytes
            group.coordinator.append.linger.ms socket.listen.backlog.size socket.receive.buffer.bytes
            socket.send.buffer.bytes queued.max.requests *.purgatory.purge.interval.requests fetch.max.bytes
            max.incremental.fetch.session.cache.slots max.request.partition.size.limit offsets.load.buffer.size
            log.cleaner.dedupe.buffer.size log.cleaner.io.* telemetry.max.bytes
            transaction.state.log.load.buffer.size""",
        "Kafka's protocol between nodes": """
            replica.fetch.* replica.socket.* request.timeout.ms socket.connection.setup.* controller.socket.timeout.ms
            controller.quorum.append.linger.ms controller.quorum.auto.join.enable controller.quorum.fetch.*
            controller.quorum.election.backoff.max.ms controller.quorum.request.timeout.ms
            controller.quorum.retry.backoff.ms initial.broker.registration.timeout.ms early.start.listeners
            server.max.startup.time.ms inter.broker.protocol.version controlled.shutdown.max.retries
            controlled.shutdown.retry.backoff.ms broker.id.generation.enable reserved.broker.max.id""",
        "Kafka's files and the timers of its background work": """
            compression.gzip.level compression.lz4.level compression.zstd.level offsets.topic.compression.codec
            log.preallocate log.roll.jitter.hours log.roll.jitter.ms log.segment.delete.delay.ms
            log.message.format.version log.message.downconversion.enable log.cleaner.backoff.ms
            log.dir.failure.timeout.ms log.initial.task.delay.ms log.flush.offset.checkpoint.interval.ms
            log.flush.start.offset.checkpoint.interval.ms log.flush.scheduler.interval.ms
            replica.high.watermark.checkpoint.interval.ms metadata.log.max.snapshot.interval.ms metadata.log.segment.*
            metadata.max.* internal.metadata.* offsets.commit.timeout.ms offsets.retention.check.interval.ms
            producer.id.expiration.check.interval.ms unclean.leader.election.interval.ms
            leader.imbalance.per.broker.percentage group.consumer.*assignment.interval.ms
            group.consumer.regex.refresh.interval.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.ms
            transaction.*.cleanup.interval.ms add.partitions.to.txn.*""",
        "The sampling of Kafka's metrics and quotas": """
            metrics.num.samples metrics.recording.level metrics.sample.window.ms kafka.metrics.polling.interval.secs
            auto.include.jmx.reporter controller.performance.* *quota.window.num *quota.window.size.seconds""",
        "The plugins and threads of Kafka's tiered storage": """
            remote.fetch.* remote.list.* remote.log.index.* remote.log.manager.* remote.log.metadata.*
            remote.log.reader.* remote.log.storage.manager.* follower.fetch.last.tiered.offset.enable""",
        "How Kafka's coordinators assign share groups and store their state": """
            group.share.*assignment.interval.ms group.share.initialize.retry.interval.ms share.coordinator.append.*
            share.coordinator.cached.* share.coordinator.cold.* share.coordinator.load.* share.coordinator.snapshot.*
            share.coordinator.state.topic.compression.codec share.coordinator.state.topic.prune.interval.ms
            share.coordinator.threads share.coordinator.write.timeout.ms""",
        "Details of features that Ottla does not have; clients that use such a feature get an error": """
            group.streams.* delegation.token.expiry.* delegation.token.max.lifetime.ms
            sasl.kerberos.* unstable.*""",
        "How a Kafka broker logs in to other brokers; Ottla's nodes use certificates": """
            sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh.* sasl.login.retry.*
            sasl.oauthbearer.assertion.algorithm sasl.oauthbearer.assertion.claim.* sasl.oauthbearer.scope
            sasl.oauthbearer.scope.claim.name""",
        "Java's implementation of TLS": """
            ssl.keymanager.algorithm ssl.trustmanager.algorithm ssl.protocol ssl.secure.random.implementation
            ssl.allow.dn.changes ssl.allow.san.changes""",
    }
)
"""Keys without meaning in Ottla, separated by white space, by what they configure."""


class RefusedKeys(NamedTuple):
    """Keys that cannot be ignored without a change of safety or behaviour."""

    keys: str
    """They are separated by white space."""
    reason: str
    harmless: tuple[str, ...] = ()
    """The values that ask for what Ottla does anyway, besides the empty one."""

    def is_harmless(self, value: str) -> bool:
        """Whether a value is accepted."""
        return value.replace(" ", "").lower() in ("", *map(str.lower, self.harmless))


_NO_UPLOAD_DELAY = "uploads have no such delay: remove this key, and see `backup.interval.ms`"
REFUSED = (
    RefusedKeys("zookeeper.*", "Ottla has no ZooKeeper: set `node.id` and `controller.quorum.voters`"),
    RefusedKeys("controller.quorum.bootstrap.servers", "list the voters in `controller.quorum.voters`"),
    RefusedKeys(
        "controller.listener.names inter.broker.listener.name control.plane.listener.name",
        "nodes use the listener `PEER` for the quorum and for replication: give the controller's listener that name, "
        "and remove this key",
        ("PEER",),
    ),
    RefusedKeys(
        "security.inter.broker.protocol",
        "set the protocol of `PEER` in `listener.security.protocol.map`",
        ("PLAINTEXT",),
    ),
    RefusedKeys(
        "sasl.mechanism.controller.protocol sasl.mechanism.inter.broker.protocol sasl.oauthbearer.token.endpoint.url "
        "sasl.oauthbearer.client.credentials.* sasl.oauthbearer.assertion.*file sasl.oauthbearer.assertion.private.*",
        "nodes identify each other by certificates: use SSL for `PEER` (docs/operations/security.md)",
        ("GSSAPI",),
    ),
    RefusedKeys("*sasl.jaas.config", "users are stored in the cluster (docs/operations/security.md#logins)"),
    RefusedKeys(
        "ssl.keystore.password ssl.truststore.password",
        "Ottla reads PEM, not Java key stores; an encrypted key needs `ssl.key.password` (docs/operations/security.md)",
    ),
    RefusedKeys("ssl.endpoint.identification.algorithm", "nodes always check the certificates of peers", ("https",)),
    RefusedKeys("delegation.token.secret.key delegation.token.master.key", "Ottla has no delegation tokens"),
    RefusedKeys("password.encoder.*", "Ottla stores no passwords in settings"),
    RefusedKeys(
        "alter.config.policy.class.name create.topic.policy.class.name client.quota.callback.class config.providers* "
        "principal.builder.class *sasl.*.callback.handler.class *sasl.login.class sasl.oauthbearer.jwt.* "
        "security.providers ssl.engine.factory.class ssl.provider",
        "Ottla cannot load Java classes",
        (
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        ),
    ),
    RefusedKeys(
        "metric.reporters kafka.metrics.reporters",
        "Ottla cannot load Java classes: scrape `/metrics` of the HTTP listener",
        ("org.apache.kafka.common.metrics.JmxReporter",),
    ),
    RefusedKeys("delete.topic.enable", "topics can always be deleted: deny the operation DELETE by an ACL", ("true",)),
    RefusedKeys("log.cleaner.enable", "compaction is always on: change the `cleanup.policy` of topics", ("true",)),
    RefusedKeys("controlled.shutdown.enable", "set `controlled.shutdown.timeout.ms` to 0 instead", ("true",)),
    RefusedKeys(
        "remote.log.storage.system.enable",
        "set `remote.storage.url` instead (docs/operations/backups.md#tiered-storage)",
        ("false",),
    ),
    RefusedKeys("transaction.partition.verification.enable", "partitions always verify transactions", ("true",)),
    RefusedKeys("transaction.two.phase.commit.enable", "two-phase commit (KIP-939) is not supported", ("false",)),
    RefusedKeys("metadata.log.dir cordoned.log.dirs", "a node keeps all its data in `log.dir`"),
    RefusedKeys("max.connections.per.ip.overrides", "`max.connections.per.ip` applies to all addresses"),
    RefusedKeys("offsets.commit.required.acks", "a commit always waits for all in-sync replicas", ("-1",)),
    RefusedKeys(
        "log.message.timestamp.difference.max.ms",
        "set `log.message.timestamp.before.max.ms` and `log.message.timestamp.after.max.ms`",
        (str(2**63 - 1),),
    ),
    RefusedKeys(
        "group.coordinator.rebalance.protocols",
        "the protocols `classic`, `consumer` and `share` are always on",
        ("classic,consumer", "classic,consumer,streams", "classic,consumer,share", "classic,consumer,share,streams"),
    ),
    RefusedKeys("group.share.enable", "share groups are always on", ("true",)),
    RefusedKeys("group.share.assignors", "share groups have one assignor", ("simple",)),
    RefusedKeys(
        "group.share.persister.class.name",
        "share groups always store their state in `__share_group_state`",
        ("org.apache.kafka.server.share.persister.DefaultStatePersister",),
    ),
    RefusedKeys("errors.deadletterqueue.*", NO_DEAD_LETTERS, ("false", "dlq.")),
    RefusedKeys(
        "max.decompressed.message.bytes",
        "the size of a decompressed record has no setting: remove this key, and set `message.max.bytes`",
        ("2147483639",),
    ),
    RefusedKeys("log.remote.copy.lag.bytes", _NO_UPLOAD_DELAY, ("-1",)),
    RefusedKeys("log.remote.copy.lag.ms", _NO_UPLOAD_DELAY, ("0",)),
    RefusedKeys(
        "sasl.oauthbearer.allow.unverified.audience sasl.oauthbearer.allow.unverified.issuer",
        "both claims are always checked: set `sasl.oauthbearer.expected.audience` and `.issuer`",
        ("false",),
    ),
)

REFUSED_FOR_TOPICS = (
    RefusedKeys("errors.deadletterqueue.group.enable", NO_DEAD_LETTERS, ("false",)),
    RefusedKeys(
        "max.decompressed.message.bytes",
        "a topic cannot limit the size of a decompressed record: remove this key, and set `max.message.bytes`",
        ("2147483639",),
    ),
    RefusedKeys("remote.copy.lag.bytes", _NO_UPLOAD_DELAY, ("-1",)),
    RefusedKeys("remote.copy.lag.ms", _NO_UPLOAD_DELAY, ("0",)),
)
"""Their harmless values are Kafka's defaults. They are not stored, because earlier releases do not know the keys."""

_IGNORED_KEYS = " ".join(IGNORED.values())
KAFKA_ONLY_KEYS = frozenset(
    key for keys in (_IGNORED_KEYS, *(refused.keys for refused in REFUSED)) for key in keys.split() if "*" not in key
)
"""The ignored and refused keys that are listed by their full names."""


def is_ignored(key: str, value: str) -> bool:
    """Whether `key=value` is a broker setting of Kafka that Ottla accepts without effect."""
    if refused := _refused(key, REFUSED):
        return refused.is_harmless(value)
    return _is_among(key, _IGNORED_KEYS)


def is_ignored_for_topics(key: str, value: str) -> bool:
    """Whether `key=value` is a topic setting of Kafka that Ottla accepts and does not store."""
    refused = _refused(key, REFUSED_FOR_TOPICS)
    return refused is not None and refused.is_harmless(value)


def refusal_reason(key: str, among: Iterable[RefusedKeys] = REFUSED) -> str | None:
    """Return why Ottla refuses this key of Kafka, or None if it is no such key."""
    refused = _refused(key, among)
    return refused.reason if refused else None


def _refused(key: str, among: Iterable[RefusedKeys]) -> RefusedKeys | None:
    return next((refused for refused in among if _is_among(key, refused.keys)), None)


def _is_among(key: str, keys: str) -> bool:
    return len(key) <= KEY_LENGTH_MAX and _pattern(keys).match(key) is not None


@cache
def _pattern(keys: str) -> re.Pattern[str]:
    return re.compile("|".join(map(fnmatch.translate, keys.split())))
