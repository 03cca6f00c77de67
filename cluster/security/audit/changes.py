"""Describes changes of ACLs, users, settings and queues, and deletions of topics, for the audit log. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata import requests as q
from ottla.kraft.metadata.acls import Acl
from ottla.kraft.metadata.records import ResourceType
from ottla.kraft.metadata.replies import (
    ClientQuotasAltered,
    ConfigsAltered,
    Reply,
    ScramCredentialsAltered,
    TopicsDeleted,
)

UNCONFIRMED = "unconfirmed: "
"""Begins the detail of a change whose reply has not arrived. The change may or may not have been made."""


def change_events(caller: Caller, request: q.ControllerRequest, reply: Reply | None) -> Iterator[AuditEvent]:
    """Yield an event for each item that the controller has not refused. Without a reply, the outcome is unknown."""
    for kind, resource, detail in _changes(request, reply):
        yield AuditEvent.of_caller(kind, caller, resource=resource, detail=detail if reply else UNCONFIRMED + detail)


def _changes(request: q.ControllerRequest, reply: Reply | None) -> Iterator[tuple[AuditKind, str, str]]:
    match request:
        case q.CreateAcls(acls=acls):
            yield from ((AuditKind.ACL_CREATED, _resource_of(acl), str(acl)) for acl in acls)
        case q.DeleteAcls(acls=acls):
            yield from ((AuditKind.ACL_DELETED, _resource_of(acl), str(acl)) for acl in acls)
        case q.AlterUserScramCredentials():
            yield from _user_changes(request, reply)
        case q.DeleteTopics(names=names):
            if isinstance(reply, TopicsDeleted):
                names = tuple(topic.name for topic in reply.topics if topic.refusal is None)
            yield from ((AuditKind.TOPIC_DELETED, f"topic:{name}", "") for name in names)
        case q.DeleteRetryLog(name=name):
            yield AuditKind.TOPIC_DELETED, f"topic:{name}", "its group no longer exists"
        case q.SetGroupPause() | q.MarkPurged():
            yield _group_change(request)
        case q.AlterConfigs(validate_only=False):
            for change in _accepted(request.changes, reply.changes if isinstance(reply, ConfigsAltered) else None):
                resource = f"{ResourceType(change.resource.type).name.lower()}:{change.resource.name}"
                # No known key has a secret value, but a value that the controller has not accepted could be anything.
                values = change.set if reply else dict.fromkeys(change.set, "?")
                yield AuditKind.SETTING_CHANGED, resource, _assignments({**dict.fromkeys(change.unset), **values})
        case q.AlterClientQuotas(validate_only=False):
            results = reply.entries if isinstance(reply, ClientQuotasAltered) else None
            for alteration in _accepted(request.alterations, results):
                entity = ",".join(f"{kind}={'<default>' if name is None else name}" for kind, name in alteration.entity)
                yield AuditKind.SETTING_CHANGED, f"quota:{entity}", _assignments(dict(alteration.ops))


def _group_change(request: q.SetGroupPause | q.MarkPurged) -> tuple[AuditKind, str, str]:
    resource = f"group:{request.group}"
    if isinstance(request, q.MarkPurged):
        return AuditKind.GROUP_PURGED, resource, ", ".join(request.topics)
    if (pause := request.pause) is None:
        return AuditKind.GROUP_RESUMED, resource, ""
    length = "until it is resumed" if pause.until_ms is None else f"for {pause.until_ms - pause.since_ms} ms"
    return AuditKind.GROUP_PAUSED, resource, length


def _user_changes(request: q.AlterUserScramCredentials, reply: Reply | None) -> Iterator[tuple[AuditKind, str, str]]:
    changed = {change.user for change in request.changes}
    if isinstance(reply, ScramCredentialsAltered):
        changed = {result.user for result in reply.users if result.refusal is None}
    for change in request.changes:
        if change.user in changed:
            kind = AuditKind.CREDENTIAL_DELETED if change.credential is None else AuditKind.CREDENTIAL_SET
            yield kind, f"user:{change.user}", change.mechanism.sasl_name


def _accepted[T](items: Sequence[T], results: Sequence[Any] | None) -> Sequence[T]:
    if results is None:
        return items
    return [item for item, result in zip(items, results, strict=True) if result.refusal is None]


def _resource_of(acl: Acl) -> str:
    return f"{acl.pattern.kind.name.lower()}:{acl.pattern.name}"


def _assignments(values: Mapping[str, object]) -> str:
    return ", ".join(f"{key} removed" if value is None else f"{key}={value}" for key, value in values.items())
