"""Finds the principals that could no longer read some retry logs or dead letters at a higher metadata level."""

from collections.abc import Sequence
from typing import NamedTuple

from ottla.cli.security.readable_copies import OF_A_NEW_GROUP
from ottla.client.admin import Admin
from ottla.client.errors import suppress_codes
from ottla.client.security.acl_roles import TOPIC
from ottla.cluster.security.authorization.acl_rules import NO_ACL_FOUND, AccessQuestion, AclRules
from ottla.cluster.security.authorization.standard_authorizer import SUPER_USER
from ottla.common.formats import LEVEL_9
from ottla.common.wording import counted
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import (
    EVERY_USER,
    AclEntry,
    AclFields,
    Operation,
    Permission,
    ResourceKind,
    ResourcePattern,
)
from ottla.retries import topic_names

NAMES_SHOWN = 5


class LostRight(NamedTuple):
    """What a principal may read now, and not after the raise. `User:*` stands for those without an ACL of their own."""

    principal: str
    topics: list[str]
    dead_letters_of_new_groups: bool

    def describe(self) -> str:
        """Return a line for people."""
        names = self.topics[:NAMES_SHOWN]
        if more := self.topics[NAMES_SHOWN:]:
            names.append(counted(len(more), "more topic"))
        if self.dead_letters_of_new_groups:
            names.append("the dead letters of new groups")
        return f"  {self.principal}: {', '.join(names)}"


async def lost_rights(admin: Admin, level: int) -> list[LostRight]:
    """Compare the decisions of the nodes at the cluster's level and at `level`."""
    current = (await admin.describe_cluster()).metadata_level
    acls: dict[ResourcePattern, dict[AclEntry, None]] = {}
    if current < LEVEL_9 <= level:
        with suppress_codes(ErrorCode.SECURITY_DISABLED):
            for acl in await admin.acls():
                pattern, entry = AclFields(
                    acl.resource_type,
                    acl.pattern_type,
                    acl.resource_name,
                    acl.principal,
                    acl.host,
                    acl.operation,
                    acl.permission,
                ).to_acl()
                acls.setdefault(pattern, {})[entry] = None
    hosts: dict[str, set[str]] = {}
    denied = set()
    for pattern, entries in acls.items():
        for entry in entries if pattern.kind is ResourceKind.TOPIC else ():
            hosts.setdefault(entry.principal, set()).add(entry.host)
            if entry.permission is Permission.DENY:
                denied.add(entry.principal)
    if not denied:
        return []
    copies = sorted(topic.name for topic in await admin.topics() if topic_names.takes_copies(topic.name))
    rules = {
        is_open: (AclRules(acls, current, allow_if_no_acl=is_open), AclRules(acls, level, allow_if_no_acl=is_open))
        for is_open in (False, True)
    }
    found = []
    for principal in sorted(hosts if EVERY_USER in denied else denied):
        # Only the nodes know their super users and their default.
        reason = (await admin.explain_access(principal, "read", TOPIC, OF_A_NEW_GROUP)).reason
        if reason == SUPER_USER.reason:
            continue
        before, after = rules[reason == NO_ACL_FOUND.reason]
        addresses = hosts[principal] | hosts.get(EVERY_USER, set())
        lost = []
        for topic in (*copies, OF_A_NEW_GROUP):
            questions = (
                AccessQuestion(principal, host, Operation.READ, ResourceKind.TOPIC, topic) for host in addresses
            )
            if any(before.decide_access(each).allowed and not after.decide_access(each).allowed for each in questions):
                lost.append(topic)
        if lost:
            found.append(
                LostRight(principal, [each for each in lost if each != OF_A_NEW_GROUP], OF_A_NEW_GROUP in lost)
            )
    return found


def report_lines(lost: Sequence[LostRight]) -> list[str]:
    """Return the list for people, with what to do."""
    if not lost:
        return []
    return [
        f"From metadata level {LEVEL_9} on, a DENY of READ also protects the copies of a topic's failed records.",
        "These principals can then no longer read:",
        *(each.describe() for each in lost),
        "If one of them needs dead letters, first add an ACL that allows them by their name.",
    ]
