"""The keys and words of a file's `[[acls]]` and `[[quotas]]`, for reading and for writing."""

from enum import Enum

from ottla.kraft.metadata.acls import Operation, PatternType, Permission, ResourceKind
from ottla.kraft.metadata.client_quotas import CLIENT_ID, IP, USER


def word(member: Enum) -> str:
    """Return a name as the options of `ottla acls` write it: `describe-configs` for DESCRIBE_CONFIGS."""
    return member.name.lower().replace("_", "-")


def resource_key(kind: ResourceKind, pattern_type: PatternType) -> str:
    """Return the key that names an ACL's resources, such as `topic` or `group-prefix`."""
    return word(kind) + "-prefix" * (pattern_type is PatternType.PREFIXED)


def default_key(kind: str) -> str:
    """Return the key for the default quota of a kind of entities, such as `user-default`."""
    return f"{kind}-default"


RESOURCE_KEYS = {
    resource_key(kind, pattern_type): (kind, pattern_type) for kind in ResourceKind for pattern_type in PatternType
}
CLUSTER_KEY = resource_key(ResourceKind.CLUSTER, PatternType.LITERAL)
"""Its value is `true`, because there is only one cluster."""
PERMISSION_KEYS = {word(permission): permission for permission in (Permission.ALLOW, Permission.DENY)}
OPERATIONS = {word(operation): operation for operation in Operation}
ENTITY_KINDS = (USER, CLIENT_ID, IP)
