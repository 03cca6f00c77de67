"""Decides whether a topic takes a delayed batch: when it is accepted, and again when it is due."""

from ottla.cluster.messaging.delays.records import DelayValue
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.settings.log_settings import TopicSettings
from ottla.common.clock import Clock
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import OttlaError
from ottla.kraft.metadata.acls import Operation
from ottla.storage.validated_batches import may_take_long, validate_by_either_clock


class DeliveryRules:
    """Applies the settings of topics and the rights of owners, as this node knows them."""

    def __init__(
        self, settings: TopicSettings, metadata_view: MetadataView, authorizer: Authorizer, clock: Clock
    ) -> None:
        self._settings = settings
        self._metadata_view = metadata_view
        self._authorizer = authorizer
        self._clock = clock

    async def check_batch(self, topic: str, batch: bytes, at_ms: int) -> None:
        """Raise the error with which the topic's leader would refuse a batch at a time since the Unix epoch."""
        config = self._settings.of(topic, self._metadata_view.image).log
        machine_ms = at_ms + self._clock.shown_ms() - self._clock.wall_ms()
        if may_take_long(batch):
            await run_in_cpu_thread(validate_by_either_clock, batch, config, at_ms, machine_ms)
        else:
            validate_by_either_clock(batch, config, at_ms, machine_ms)

    async def find_refusal(self, topic: str, value: DelayValue) -> str:
        """Return why a due batch must not be sent; empty if it may. Raises NotCaughtUpError."""
        named = value.named
        if named is not None and not self._authorizer.allows(named.owner, "Schedule", TOPIC, topic):
            return str(AuthorizationError.of_operation(named.owner, Operation.WRITE, TOPIC, topic))
        try:
            await self.check_batch(topic, value.batch, self._clock.wall_ms())
        except OttlaError as error:
            return str(error)
        return ""
