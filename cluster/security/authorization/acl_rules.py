"""Evaluates ACLs as Kafka's StandardAuthorizer does: first DENY, then ALLOW, then the default. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from ipaddress import IPv6Address
from typing import NamedTuple

from ottla.kraft.metadata.acls import (
    EVERY_USER,
    WILDCARD,
    Acl,
    AclEntry,
    Acls,
    Operation,
    PatternType,
    Permission,
    ResourceKind,
    ResourcePattern,
)

IMPLIED_BY: Mapping[Operation, tuple[Operation, ...]] = {
    Operation.DESCRIBE: (Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER),
    Operation.DESCRIBE_CONFIGS: (Operation.ALTER_CONFIGS,),
}
"""The operations whose ALLOW also allows another operation. A DENY denies only its own."""


class AccessQuestion(NamedTuple):
    """Asks whether a principal that connects from a host may perform an operation on a resource."""

    principal: str
    host: str
    operation: Operation
    kind: ResourceKind
    name: str


class AccessDecision(NamedTuple):
    """The answer to an `AccessQuestion`."""

    allowed: bool
    reason: str
    acl: Acl | None = None
    """The ACL that decides; None if a setting or the default does."""


NO_ACL_ALLOWS = AccessDecision(False, "no ACL allows it")
NO_ACL_FOUND = AccessDecision(True, "the resource has no ACLs, and allow.everyone.if.no.acl.found is true")


class AclRules:
    """Answers questions from the ACLs of one metadata image. The time for one does not grow with their number."""

    def __init__(self, acls: Acls, *, allow_if_no_acl: bool) -> None:
        self.acls = acls
        self._allow_if_no_acl = allow_if_no_acl

    def decide_access(self, question: AccessQuestion) -> AccessDecision:
        """Return the decision for a principal that is not a super user."""
        patterns = self.patterns_for(question.kind, question.name)
        if not patterns:
            return NO_ACL_FOUND if self._allow_if_no_acl else NO_ACL_ALLOWS
        for permission, reason in ((Permission.DENY, "an ACL denies it"), (Permission.ALLOW, "an ACL allows it")):
            for entry in _entries(question, permission):
                for pattern in patterns:
                    if entry in self.acls[pattern]:
                        return AccessDecision(permission is Permission.ALLOW, reason, Acl(pattern, AclEntry(*entry)))
        return NO_ACL_ALLOWS

    def allows_some_name(self, question: AccessQuestion) -> bool:
        """Return whether the operation is allowed for any name (KIP-679). The question's name is ignored."""
        # No ACL has an empty name, so only wildcards and the default apply to it.
        wildcard = self.decide_access(question._replace(name=""))
        if wildcard is not NO_ACL_ALLOWS:
            return wildcard.allowed
        allowing = frozenset(_entries(question, Permission.ALLOW))
        denying = frozenset(_entries(question, Permission.DENY))
        for pattern, entries in self.acls.items():
            if pattern.kind is question.kind and not allowing.isdisjoint(entries):
                covering = self.patterns_for(pattern.kind, pattern.name)
                if pattern.pattern_type is PatternType.PREFIXED:
                    # A literal name leaves the longer names with this prefix.
                    covering = [candidate for candidate in covering if candidate.pattern_type is PatternType.PREFIXED]
                if not any(entry in self.acls[candidate] for candidate in covering for entry in denying):
                    return True
        return False

    def patterns_for(self, kind: ResourceKind, name: str) -> list[ResourcePattern]:
        """Return the patterns with ACLs that apply to a resource, the most specific one first."""
        candidates = [(kind, PatternType.LITERAL, name)]
        candidates += [(kind, PatternType.PREFIXED, name[:size]) for size in self._prefix_sizes if size <= len(name)]
        if name != WILDCARD:
            candidates.append((kind, PatternType.LITERAL, WILDCARD))
        return [ResourcePattern(*candidate) for candidate in candidates if candidate in self.acls]

    @cached_property
    def _prefix_sizes(self) -> Sequence[int]:
        return sorted(
            {len(pattern.name) for pattern in self.acls if pattern.pattern_type is PatternType.PREFIXED}, reverse=True
        )


def _entries(question: AccessQuestion, permission: Permission) -> Iterator[tuple[str, str, Operation, Permission]]:
    """Yield every entry with this permission that would apply to the question, as a plain tuple, which is faster."""
    implying = IMPLIED_BY.get(question.operation, ()) if permission is Permission.ALLOW else ()
    hosts = (WILDCARD, *_spellings(question.host))
    for principal in (question.principal, EVERY_USER):
        for operation in (question.operation, Operation.ALL, *implying):
            for host in hosts:
                yield principal, host, operation, permission


def _spellings(host: str) -> tuple[str, ...]:
    """Return the texts by which an ACL may name an address. Java writes ::1 as 0:0:0:0:0:0:0:1, and an IPv4 address
    also has the form ::ffff:10.0.0.1. Nodes of release 0.5.0 report that one, so stored ACLs and forwarded calls
    may have it.
    """
    if ":" not in host:
        return host, f"::ffff:{host}"
    try:
        address = IPv6Address(host.partition("%")[0])
    except ValueError:
        return (host,)
    if address.ipv4_mapped is not None:
        return host, str(address.ipv4_mapped)
    return host, address.compressed, ":".join(f"{int(part, 16):x}" for part in address.exploded.split(":"))
