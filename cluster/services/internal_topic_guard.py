"""Internal topics: clients may read them, but neither write to them nor delete from them."""

from ottla.cluster.errors import InternalTopicError
from ottla.cluster.security.caller import THIS_BROKER, Caller
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC
from ottla.kraft.metadata.topic_roles import INTERNAL_TOPICS

AUDIT_WRITER = THIS_BROKER._replace(client_id="audit")
"""The only caller that may produce to the audit log. It differs from the one with which nodes publish for clients."""


def check_not_internal(topic: str, writer: Caller | None = None) -> None:
    """Raise InternalTopicError if clients may not write to the topic."""
    reason = INTERNAL_TOPICS.get(topic)
    if reason is not None and (topic, writer) != (AUDIT_TOPIC, AUDIT_WRITER):
        raise InternalTopicError(f"{topic} {reason}")
