"""Finds the retry logs and dead letters in which a principal can read records of a topic that it may not read."""

from collections.abc import Collection

from ottla.client.admin import Admin
from ottla.client.security.acl_roles import TOPIC
from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import is_retry_topic_of
from ottla.v1 import admin_pb2 as pb

OF_A_NEW_GROUP = topic_names.dead_letters("any-new-group")
COPIES_MAX = 100
"""The number of topics whose rights are checked, with one request each."""


def denies_reading(acl: pb.Acl) -> bool:
    """Return whether an ACL denies reading some topics, but not all."""
    reads = acl.operation in (pb.ACL_OPERATION_READ, pb.ACL_OPERATION_ALL)
    return (
        reads and acl.permission == pb.ACL_PERMISSION_DENY and acl.resource_type == TOPIC and acl.resource_name != "*"
    )


async def warnings(admin: Admin, denied: pb.Acl) -> list[str]:
    """Return lines that name the readable copies of a denied topic or prefix, with the rule that closes them."""
    principal, name, host = denied.principal, denied.resource_name, denied.host.removeprefix("*")
    topics = {topic.name for topic in await admin.topics()}
    is_prefix = denied.pattern_type == pb.ACL_PATTERN_TYPE_PREFIXED
    copies: set[str] = set()
    for source in [topic for topic in topics if topic.startswith(name)] if is_prefix else [name]:
        copies.update(topic_names.copies_of(source, topics), _retry_topics(source, topics))
    readable = [
        copy
        for copy in sorted(copies)[:COPIES_MAX]
        if (await admin.explain_access(principal, "read", TOPIC, copy, host=host)).allowed
    ]
    lines = []
    if readable:
        command = command_line("ottla acls add --deny {} --operation read --topic {}", principal, readable)
        lines.append(
            f"warning: {principal} can read failed records of {name} in {', '.join(readable)}. This denies it:"
        )
        lines.append(f"  {command}")
    if len(copies) > COPIES_MAX:
        lines.append(f"warning: did not check {counted(len(copies) - COPIES_MAX, 'more topic')} with copies of {name}")
    future = await admin.explain_access(principal, "read", TOPIC, OF_A_NEW_GROUP, host=host)
    if future.allowed:
        lines.append(
            f"warning: {principal} may read new topics, and so the retry log and the dead letters of any group that "
            f"begins to handle {name}. An ACL cannot match the end of a name: allow only the topics that it needs"
        )
    return lines


def _retry_topics(source: str, topics: Collection[str]) -> list[str]:
    """Return the retry topics of a topic. `orders-eu-dlt` belongs to `orders-eu` if that exists, else to `orders`."""
    longer = [topic for topic in topics if topic.startswith(source) and topic != source]
    retry_topics = [topic for topic in longer if is_retry_topic_of(topic, source)]
    others = [topic for topic in longer if not is_retry_topic_of(topic, source)]
    return [topic for topic in retry_topics if not any(is_retry_topic_of(topic, other) for other in others)]
