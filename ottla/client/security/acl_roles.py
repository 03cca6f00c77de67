"""The ACLs that producers, consumers and handlers need, for `Admin.create_acls`."""

import re
from collections.abc import Iterable, Sequence
from ipaddress import ip_address

from ottla.retries import topic_names
from ottla.v1 import admin_pb2 as pb

CLUSTER_NAME = "kafka-cluster"
TOPIC, GROUP = pb.ACL_RESOURCE_TYPE_TOPIC, pb.ACL_RESOURCE_TYPE_GROUP
PRODUCING, CONSUMING = ("write", "describe", "create"), ("read", "describe")
"""The operations on topics of Kafka's roles `--producer` and `--consumer`."""
OWN_LOG = ("read", "write", "create", "delete", "alter")
"""Handlers create their retry logs and schedules, add partitions to them, and delete their finished records."""
_TOPIC_NAME = re.compile(r"[a-zA-Z0-9._-]{1,249}")


def allowing_acls(
    principal: str, operations: Iterable[str], kind: pb.AclResourceType.ValueType, name: str, *, prefixed: bool = False
) -> list[pb.Acl]:
    """Return ACLs that allow operations, such as "read", from all hosts. Raises ValueError for an unknown one."""
    return [
        pb.Acl(
            resource_type=kind,
            resource_name=name,
            pattern_type=pb.ACL_PATTERN_TYPE_PREFIXED if prefixed else pb.ACL_PATTERN_TYPE_LITERAL,
            principal=principal,
            host="*",
            operation=acl_operation(operation),
            permission=pb.ACL_PERMISSION_ALLOW,
        )
        for operation in operations
    ]


def acl_operation(name: str) -> pb.AclOperation.ValueType:
    """Return an operation by its name: describe-configs, DESCRIBE_CONFIGS or DescribeConfigs. Raises ValueError."""
    known = {
        candidate.removeprefix("ACL_OPERATION_").lower(): value for candidate, value in pb.AclOperation.items() if value
    }
    for candidate, value in known.items():
        if candidate.replace("_", "") == name.lower().replace("-", "").replace("_", ""):
            return value
    raise ValueError(f"there is no operation {name!r}: use one of {', '.join(known).replace('_', '-')}")


def producer_acls(principal: str, topic: str, *, prefixed: bool = False) -> list[pb.Acl]:
    """Return the ACLs of Kafka's `--producer`. They include the right to create the topic."""
    return allowing_acls(principal, PRODUCING, TOPIC, topic, prefixed=prefixed)


def consumer_acls(principal: str, topic: str, group: str, *, prefixed: bool = False) -> list[pb.Acl]:
    """Return the ACLs of Kafka's `--consumer`.

    Args:
        prefixed: The topic and the group are prefixes.
    """
    return [
        *allowing_acls(principal, CONSUMING, TOPIC, topic, prefixed=prefixed),
        *allowing_acls(principal, ("read",), GROUP, group, prefixed=prefixed),
    ]


def handler_acls(
    principal: str, group: str, topics: Sequence[str], *, schedules: Sequence[str] = (), prefixed: bool = False
) -> list[pb.Acl]:
    """Return the ACLs for an `ottla.App`, and for Consume and Pull: a consumer's, and those for the group's own topics.

    Args:
        schedules: The names of the app's scheduled functions.
        prefixed: The topics are prefixes; the group never is.
    """
    acls = allowing_acls(principal, ("read",), GROUP, group)
    acls += allowing_acls(principal, ("read", "write", "create"), TOPIC, topic_names.dead_letters(group))
    acls += allowing_acls(principal, ("read", "create"), TOPIC, topic_names.replies(group))
    for topic in topics:
        acls += allowing_acls(principal, CONSUMING, TOPIC, topic, prefixed=prefixed)
        retry_log, is_pattern = topic_names.retry_log(group, topic), prefixed or topic == "*"
        if is_pattern:
            retry_log = retry_log[: len(topic_names.group_prefix(group) + (topic if prefixed else ""))]
        acls += allowing_acls(principal, OWN_LOG, TOPIC, retry_log, prefixed=is_pattern)
    for function in schedules:
        schedule = topic_names.schedule(group, function)
        acls += allowing_acls(principal, OWN_LOG, TOPIC, schedule)
        acls += allowing_acls(principal, OWN_LOG, TOPIC, topic_names.retry_log(group, schedule))
    return acls


def why_never_matching(acl: pb.Acl) -> str:
    """Return why no request can match an ACL's principal, host or name, and what to write instead; "" if one can."""
    kind, _, name = acl.principal.partition(":")
    if kind != "User" or not name:
        user = name if name and kind.lower() == "user" else "NAME"
        return f"the principal {acl.principal!r} never matches: write User:{user}"
    if acl.host != "*" and not _is_client_address(acl.host):
        advice = "use * or single IP addresses, such as 10.0.0.7 or 2001:db8::7, but no names or ranges"
        return f"the host {acl.host!r} never matches: {advice}"
    is_wildcard = acl.resource_name == "*" and acl.pattern_type == pb.ACL_PATTERN_TYPE_LITERAL
    if acl.resource_type == TOPIC and not is_wildcard and not _TOPIC_NAME.fullmatch(acl.resource_name):
        return f"no topic can match {acl.resource_name!r}: use a name, a prefix without *, or the literal name *"
    return ""


def _is_client_address(host: str) -> bool:
    """Return whether a host is an IP address as Python or Java writes it. ACLs compare the text."""
    try:
        address = ip_address(host)
    except ValueError:
        return False
    if address.is_unspecified or "%" in host:
        return False
    return address.version == 4 or host in (
        address.compressed,
        ":".join(f"{int(part, 16):x}" for part in address.exploded.split(":")),
    )
