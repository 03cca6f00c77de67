"""Creates a compacted internal topic when it is first needed."""

from collections.abc import Mapping
from types import MappingProxyType

from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.effective_config import ConfigLayers, ConfigSource, broker_value
from ottla.kraft.metadata.replies import TopicsCreated
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import (
    AUDIT_TOPIC,
    DELAYS_TOPIC,
    OFFSETS_TOPIC,
    SHARE_STATE_TOPIC,
    TRANSACTIONS_TOPIC,
)

log = get_logger("topics")

CREATE_S = 5.0
_SETTING_PREFIXES = {TRANSACTIONS_TOPIC: "transaction.state.log", SHARE_STATE_TOPIC: "share.coordinator.state.topic"}
_DEFAULT_SEGMENT_BYTES = {DELAYS_TOPIC: 100 << 20, AUDIT_TOPIC: 100 << 20}
"""These topics hold much data that compaction cannot remove, so small segments would only mean many files."""
NO_CONFIGS: Mapping[str, str] = MappingProxyType({})


class InternalTopic:
    """Creates one compacted topic with the settings of `__consumer_offsets`, unless it has its own.

    partitions: None for the same number as that topic.
    """

    def __init__(
        self, admin: AdminService, name: str, partitions: int | None = None, configs: Mapping[str, str] = NO_CONFIGS
    ) -> None:
        self.name = name
        self._admin = admin
        self._partitions = partitions
        self._configs = configs
        self._has_warned = self._is_creating = False

    async def create(self) -> None:
        """Create the topic with the configured replication factor, or with one replica per host if there are fewer
        hosts. Brokers that are offline or have not registered yet count, too: with fewer replicas, the topic would be
        less safe than the data that it describes. Callers try again if the topic does not exist afterwards.

        Only one of several concurrent calls asks the controller, because thousands of requests would keep it busy for
        seconds.
        """
        if self._is_creating:
            return
        self._is_creating = True
        try:
            await self._create()
        finally:
            self._is_creating = False

    async def _create(self) -> None:
        layers = self._admin.own_settings_layers()
        prefix, configs = _SETTING_PREFIXES.get(self.name, "offsets.topic"), dict(self._configs)
        if self.name in _SETTING_PREFIXES:
            configs["min.insync.replicas"] = str(broker_value(layers, f"{prefix}.min.isr"))
            # Whatever the defaults for topics are: a lost record could commit one part of a transaction only, or
            # deliver an accepted record again.
            configs |= {"unclean.leader.election.enable": "false", "flush.policy": "sync"}
        has_default_retention = layers.broker_value("log.cleaner.delete.retention.ms")[1] is ConfigSource.DEFAULT
        if self.name == TRANSACTIONS_TOPIC or (self.name == OFFSETS_TOPIC and has_default_retention):
            # Every new coordinator reads the tombstone of each atomic publish, or the marker of each transaction.
            configs["delete.retention.ms"] = "600000"
        factor = broker_value(layers, f"{prefix}.replication.factor")
        image = self._admin.image
        # Brokers that have never registered must not block the creation: then the registered ones suffice.
        for hosts in (self._admin.expected_hosts(), image.hosts().count(image.brokers)):
            topic = NewTopic(
                name=self.name,
                partitions=self._partitions or broker_value(layers, f"{prefix}.num.partitions"),
                replication_factor=max(1, min(factor, hosts)),
                configs={
                    "cleanup.policy": "compact",
                    "compression.type": "producer",
                    "segment.bytes": self._segment_bytes(layers, f"{prefix}.segment.bytes"),
                    **configs,
                },
            )
            try:
                reply = await self._admin.change(THIS_BROKER, CreateTopics(topics=(topic,)), CREATE_S)
            except OttlaError as error:
                # Clients retry all the time, so this is logged once.
                if not self._has_warned:
                    log.warning("internal topic not created yet", topic=self.name, reason=str(error))
                self._has_warned = True
                return
            self._has_warned = False
            assert isinstance(reply, TopicsCreated), reply
            refusal = reply.topics[0].refusal
            if refusal is None or not refusal.retriable:
                return

    def _segment_bytes(self, layers: ConfigLayers, key: str) -> str:
        value, source = layers.broker_value(key)
        return str(_DEFAULT_SEGMENT_BYTES.get(self.name, value)) if source is ConfigSource.DEFAULT else value
