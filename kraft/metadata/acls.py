"""Access control lists as Kafka defines them (KIP-11, KIP-290): their parts, their rules, and filters. Pure.

The numbers are those of Kafka's protocol.
"""

from collections.abc import Iterator, Mapping
from enum import IntEnum
from typing import NamedTuple

from ottla.kraft.metadata.errors import InvalidRequestError

WILDCARD = "*"
"""As a literal name, every resource of its type; as a host, every address."""
EVERY_USER = "User:*"
CLUSTER_NAME = "kafka-cluster"
TEXT_MAX = 1024
"""The maximum length of an ACL's name, principal and host, in characters."""
ANY = 1
"""In a filter, every value of a type, a pattern type, an operation or a permission."""
MATCH = 2
"""As the pattern type of a filter, all patterns that apply to a name."""


class ResourceKind(IntEnum):
    """The types of resources with ACLs. No request of this release concerns delegation tokens or users."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class PatternType(IntEnum):
    """Whether an ACL's name is the whole name of a resource or its beginning."""

    LITERAL = 3
    PREFIXED = 4


class Operation(IntEnum):
    """An operation that an ACL allows or denies."""

    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


class Permission(IntEnum):
    """Whether an ACL allows or denies."""

    DENY = 2
    ALLOW = 3


class ResourcePattern(NamedTuple):
    """The resources that an ACL applies to."""

    kind: ResourceKind
    pattern_type: PatternType
    name: str

    def applies_to(self, name: str) -> bool:
        """Return whether the pattern includes the resource of its type with this name."""
        if self.pattern_type is PatternType.PREFIXED:
            return name.startswith(self.name)
        return self.name in (name, WILDCARD)


class AclEntry(NamedTuple):
    """Allows or denies an operation to a principal that connects from a host."""

    principal: str
    host: str
    operation: Operation
    permission: Permission


class Acl(NamedTuple):
    """One rule: an entry for the resources of a pattern. Kafka calls it an ACL binding."""

    pattern: ResourcePattern
    entry: AclEntry

    def __str__(self) -> str:
        """Describe the rule for messages and logs."""
        (kind, pattern_type, name), (principal, host, operation, permission) = self
        prefixed = " with the prefix" if pattern_type is PatternType.PREFIXED else ""
        return f"{permission.name} {principal} from {host} to {operation.name} {kind.name.lower()}{prefixed} {name!r}"


Acls = Mapping[ResourcePattern, Mapping[AclEntry, None]]
"""All ACLs of a cluster by their patterns, in the order of their creation. No pattern is without entries."""


class AclFields(NamedTuple):
    """An ACL or a filter as a client sends it. In a filter, None and ANY match every value."""

    kind: int = ANY
    pattern_type: int = ANY
    name: str | None = None
    principal: str | None = None
    host: str | None = None
    operation: int = ANY
    permission: int = ANY

    def to_acl(self) -> Acl:
        """Return the ACL with these fields. Raises InvalidRequestError."""
        acl = Acl(
            ResourcePattern(
                _enum_member(ResourceKind, self.kind), _enum_member(PatternType, self.pattern_type), self.name or ""
            ),
            AclEntry(
                self.principal or "",
                self.host or "",
                _enum_member(Operation, self.operation),
                _enum_member(Permission, self.permission),
            ),
        )
        check_acl(acl)
        return acl

    def check_filter(self) -> None:
        """Raise InvalidRequestError if a number has no meaning in a filter."""
        for kind, number in ((ResourceKind, self.kind), (Operation, self.operation), (Permission, self.permission)):
            if number != ANY:
                _enum_member(kind, number)
        if self.pattern_type not in (ANY, MATCH):
            _enum_member(PatternType, self.pattern_type)

    def candidates(self, acls: Acls) -> Acls:
        """Return the ACLs that this valid filter must be compared with: those of one pattern, if it names one."""
        if self.name is None or self.kind == ANY or self.pattern_type in (ANY, MATCH):
            return acls
        pattern = ResourcePattern(ResourceKind(self.kind), PatternType(self.pattern_type), self.name)
        return {pattern: acls.get(pattern, {})}

    def matches(self, acl: Acl) -> bool:
        """Return whether this filter selects an ACL."""
        pattern, entry = acl
        return (
            self.kind in (ANY, pattern.kind)
            and self.pattern_type in (ANY, MATCH, pattern.pattern_type)
            and self._matches_name(pattern)
            and self.principal in (None, entry.principal)
            and self.host in (None, entry.host)
            and self.operation in (ANY, entry.operation)
            and self.permission in (ANY, entry.permission)
        )

    def _matches_name(self, pattern: ResourcePattern) -> bool:
        if self.name is None:
            return True
        return pattern.applies_to(self.name) if self.pattern_type == MATCH else pattern.name == self.name


_ENUM_LABELS: Mapping[type, str] = {
    ResourceKind: "resource type",
    PatternType: "pattern type",
    Operation: "operation",
    Permission: "permission",
}


def _enum_member[EnumT: IntEnum](kind: type[EnumT], number: int) -> EnumT:
    try:
        return kind(number)
    except ValueError:
        known = ", ".join(f"{member.name} ({member.value})" for member in kind)
        raise InvalidRequestError(f"{number} is not the {_ENUM_LABELS[kind]} of an ACL: use one of {known}") from None


def check_acl(acl: Acl) -> None:
    """Raise InvalidRequestError if an ACL breaks one of Kafka's rules, or has an empty or long text."""
    pattern, entry = acl
    for what, text in (("resource name", pattern.name), ("principal", entry.principal), ("host", entry.host)):
        if not 0 < len(text) <= TEXT_MAX:
            raise InvalidRequestError(f"an ACL's {what} needs 1 to {TEXT_MAX} characters, this one has {len(text)}")
    if pattern.kind is ResourceKind.CLUSTER and pattern.name != CLUSTER_NAME:
        raise InvalidRequestError(f"the name of the cluster resource is {CLUSTER_NAME}, not {pattern.name!r}")
    if ":" not in entry.principal:
        raise InvalidRequestError(f"the principal {entry.principal!r} has no type: write User:{entry.principal}")


def iter_acls(acls: Acls) -> Iterator[Acl]:
    """Yield all ACLs; those of one pattern follow each other."""
    for pattern, entries in acls.items():
        for entry in entries:
            yield Acl(pattern, entry)
