"""Evaluates ACLs as Kafka's StandardAuthorizer does: first DENY, then ALLOW, then the default. Pure.

Unlike in Kafka, groups copy failed records to topics of their own, and a DENY of READ must follow the records there.
A retry log has the name of its source, so the source's DENY covers it. Dead letters mix all topics of a group, and
their name says nothing about those. So a principal that is denied any topic needs an ALLOW that was meant for them:
the wildcard and the default do not count.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from ipaddress import IPv6Address
from typing import NamedTuple

from ottla.common.formats import LEVEL_9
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
from ottla.retries import topic_names

IMPLIED_BY: Mapping[Operation, tuple[Operation, ...]] = {
    Operation.DESCRIBE: (Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER),
    Operation.DESCRIBE_CONFIGS: (Operation.ALTER_CONFIGS,),
}
"""The operations whose ALLOW also allows another operation. A DENY denies only its own."""

type _Entry = tuple[str, str, Operation, Permission]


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
NEEDS_NAMED_ACL = AccessDecision(
    False, "the principal is denied a topic, so dead letters need an ALLOW for their name or a prefix of it"
)


class AclRules:
    """Answers questions from the ACLs of one metadata image. The time for one does not grow with their number."""

    def __init__(self, acls: Acls, metadata_level: int, *, allow_if_no_acl: bool) -> None:
        self.acls = acls
        self.metadata_level = metadata_level
        self._allow_if_no_acl = allow_if_no_acl

    def decide_access(self, question: AccessQuestion) -> AccessDecision:
        """Return the decision for a principal that is not a super user."""
        decision = self._decide_by_name(question)
        reads_topic = question.operation is Operation.READ and question.kind is ResourceKind.TOPIC
        # Below that level, some nodes may not know the rule, and operators have not seen who loses a right.
        if decision.allowed and reads_topic and self.metadata_level >= LEVEL_9:
            return self._denial_of_copies(question) or decision
        return decision

    def _decide_by_name(self, question: AccessQuestion) -> AccessDecision:
        patterns = self.patterns_for(question.kind, question.name)
        if not patterns:
            return NO_ACL_FOUND if self._allow_if_no_acl else NO_ACL_ALLOWS
        for permission, reason in ((Permission.DENY, "an ACL denies it"), (Permission.ALLOW, "an ACL allows it")):
            for entry in _entries(question, permission):
                for pattern in patterns:
                    if entry in self.acls[pattern]:
                        return AccessDecision(permission is Permission.ALLOW, reason, Acl(pattern, AclEntry(*entry)))
        return NO_ACL_ALLOWS

    def _denial_of_copies(self, question: AccessQuestion) -> AccessDecision | None:
        """Return a denial if the topic may have copies of records that the principal may not read."""
        name = question.name
        if len(name) > topic_names.NAME_MAX or not topic_names.takes_copies(name):
            return None
        denying = [entry for entry in _entries(question, Permission.DENY) if entry in self._denied_topics]
        if not denying:
            return None
        # A group may also handle the retry log or the dead letters of another group.
        while (source := topic_names.source_of(name)) is not None:
            if (acl := self._denial_of_source(name, source, denying)) is not None:
                return AccessDecision(False, "an ACL denies the topic whose failed records it has", acl)
            name = source
        if topic_names.has_dead_letters(name) and not self._is_allowed_by_name(question):
            return NEEDS_NAMED_ACL
        return None

    def _denial_of_source(self, retry_log: str, source: str, denying: Sequence[_Entry]) -> Acl | None:
        for entry in denying:
            denied = self._denied_topics[entry]
            if len(retry_log) < topic_names.NAME_MAX:
                patterns = (each for each in self.patterns_for(ResourceKind.TOPIC, source) if each in denied)
            else:
                patterns = (
                    each
                    for each in denied
                    if topic_names.is_retry_log_of(
                        retry_log, each.name, prefixed=each.pattern_type is PatternType.PREFIXED
                    )
                )
            for pattern in patterns:
                return Acl(pattern, AclEntry(*entry))
        return None

    def _is_allowed_by_name(self, question: AccessQuestion) -> bool:
        patterns = [each for each in self.patterns_for(question.kind, question.name) if each.name != WILDCARD]
        return any(entry in self.acls[each] for entry in _entries(question, Permission.ALLOW) for each in patterns)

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
    def _denied_topics(self) -> Mapping[_Entry, Mapping[ResourcePattern, None]]:
        """The patterns of topics for each entry that denies."""
        denied: dict[_Entry, dict[ResourcePattern, None]] = {}
        for pattern, entries in self.acls.items():
            for entry in entries if pattern.kind is ResourceKind.TOPIC else ():
                if entry.permission is Permission.DENY:
                    denied.setdefault(entry, {})[pattern] = None
        return denied

    @cached_property
    def _prefix_sizes(self) -> Sequence[int]:
        return sorted(
            {len(pattern.name) for pattern in self.acls if pattern.pattern_type is PatternType.PREFIXED}, reverse=True
        )


def _entries(question: AccessQuestion, permission: Permission) -> Iterator[_Entry]:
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
