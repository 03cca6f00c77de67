"""The state that a guard gets with a request."""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from uuid import UUID

from ottla.cluster.listeners.kafka.request import Client, KafkaApi
from ottla.cluster.security.authorization.request_access import RequestAccess
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.schema import Request, Response


class GuardedRequest(NamedTuple):
    """Gives a guard the caller's rights and the request's handler."""

    access: RequestAccess
    client: Client
    metadata: Metadata
    api: KafkaApi

    def pass_on(self, request: Request) -> Awaitable[Any]:
        """Return the handler's response. The request must contain only what the caller may do."""
        return self.api.answer(self.client, request)

    def topic_name(self, topic_id: UUID | None) -> str | None:
        """Return the name for a topic id. A guard must refuse an unknown id itself: the handler may know it already."""
        topic = None if topic_id is None else self.metadata.image.topics_by_id.get(topic_id)
        return None if topic is None else topic.name


KafkaGuard = Callable[[GuardedRequest, Any], Awaitable[Response]]
"""Answers a request: it refuses what the caller may not do, and passes on the rest."""
