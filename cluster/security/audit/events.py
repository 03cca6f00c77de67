"""The lines of the audit log."""

from enum import StrEnum

import msgspec

from ottla.cluster.security.caller import Caller

TEXT_LENGTH_MAX = 300
"""Clients choose names and client ids, so longer ones are truncated."""
DETAIL_LENGTH_MAX = 4000
"""Enough for the longest ACL."""


class AuditKind(StrEnum):
    """The kinds of events."""

    LOGIN = "login"
    LOGIN_FAILED = "login_failed"
    SESSION_ENDED = "session_ended"
    DENIED = "denied"
    ACL_CREATED = "acl_created"
    ACL_DELETED = "acl_deleted"
    CREDENTIAL_SET = "credential_set"
    CREDENTIAL_DELETED = "credential_deleted"
    SETTING_CHANGED = "setting_changed"
    TOPIC_DELETED = "topic_deleted"
    RECORDS_DELETED = "records_deleted"
    SCHEDULE_SET = "schedule_set"
    SCHEDULED_CANCELLED = "scheduled_cancelled"
    GROUP_DELETED = "group_deleted"
    GROUP_PAUSED = "group_paused"
    GROUP_RESUMED = "group_resumed"
    GROUP_PURGED = "group_purged"
    OFFSETS_DELETED = "offsets_deleted"
    OFFSETS_RESET = "offsets_reset"
    TRANSACTION_ABORTED = "transaction_aborted"
    CERTIFICATES_LOADED = "certificates_loaded"
    CERTIFICATES_REFUSED = "certificates_refused"
    RECOVERY = "recovery"
    RESTORE = "restore"
    LAB_ACTION = "lab_action"
    DROPPED = "dropped"


class AuditEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """One event. No field may contain a password, a token or a key. `principal` is the one who has acted."""

    event: AuditKind
    principal: str = ""
    host: str = ""
    listener: str = ""
    client_id: str = ""
    mechanism: str = ""
    request: str = ""
    operation: str = ""
    resource: str = ""
    detail: str = ""

    @classmethod
    def of_caller(cls, kind: AuditKind, caller: Caller, **fields: str) -> AuditEvent:
        """Return an event that a caller has caused."""
        return cls(kind, caller.principal, caller.host, caller.listener, caller.client_id, **fields)

    def bounded(self) -> AuditEvent:
        """Return the event with all long texts truncated."""
        long = {
            name: f"{text[:TEXT_LENGTH_MAX]}..."
            for name in ("principal", "client_id", "resource")
            if len(text := getattr(self, name)) > TEXT_LENGTH_MAX
        }
        if len(self.detail) > DETAIL_LENGTH_MAX:
            long["detail"] = f"{self.detail[:DETAIL_LENGTH_MAX]}..."
        return msgspec.structs.replace(self, **long) if long else self
