"""The lines of the audit log."""

from enum import StrEnum

import msgspec

TEXT_LENGTH_MAX = 300
"""Clients choose names and client ids, so longer ones are cut."""


class AuditKind(StrEnum):
    """The kinds of events."""

    LOGIN = "login"
    LOGIN_FAILED = "login_failed"
    SESSION_ENDED = "session_ended"
    DENIED = "denied"
    ACL_CREATED = "acl_created"
    ACL_DELETED = "acl_deleted"
    USER_CHANGED = "user_changed"
    USER_DELETED = "user_deleted"
    SETTING_CHANGED = "setting_changed"
    CERTIFICATES_LOADED = "certificates_loaded"
    CERTIFICATES_REFUSED = "certificates_refused"
    RECOVERY = "recovery"
    DROPPED = "dropped"


class AuditEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """One event. No field may contain a password, a token or a key. `principal` is the one who has acted."""

    event: AuditKind
    principal: str = ""
    host: str = ""
    listener: str = ""
    client_id: str = ""
    mechanism: str = ""
    operation: str = ""
    resource: str = ""
    detail: str = ""

    def bounded(self) -> "AuditEvent":
        """Return the event with all long texts cut."""
        long = {
            name: f"{text[:TEXT_LENGTH_MAX]}..."
            for name in ("principal", "client_id", "resource")
            if len(text := getattr(self, name)) > TEXT_LENGTH_MAX
        }
        if len(self.detail) > 4 * TEXT_LENGTH_MAX:
            long["detail"] = f"{self.detail[: 4 * TEXT_LENGTH_MAX]}..."
        return msgspec.structs.replace(self, **long) if long else self
