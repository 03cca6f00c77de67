"""The console's sessions that one node knows. Pure."""

import hmac
import secrets
from typing import NamedTuple

import msgspec

SESSION_MS = 12 * 3_600_000
SESSIONS_MAX = 5000
SESSIONS_PER_USER_MAX = 100
HANDOVER_PERIOD_MS = 30_000
"""A session offers a new handover this often. Each is valid for three periods at most."""


class ConsoleSession(msgspec.Struct, frozen=True):
    """One login with a password."""

    session_id: str
    secret: str
    user: str
    credentials: bytes
    """Identifies the user's password at the time of the login."""
    listener: str
    expires_ms: int
    handover_used_ms: int = 0
    """The expiry of the last handover that was used. That one and all earlier ones are invalid."""
    has_ended: bool = False

    def __repr__(self) -> str:
        return f"ConsoleSession({self.user})"

    @classmethod
    def of_login(cls, user: str, credentials: bytes, listener: str, now_ms: int) -> ConsoleSession:
        """Return a new session."""
        return cls(secrets.token_hex(16), secrets.token_hex(32), user, credentials, listener, now_ms + SESSION_MS)

    @property
    def cookie(self) -> str:
        """The value of the session's cookie."""
        return f"{self.session_id}.{self.secret}"

    def offer_handover(self, now_ms: int) -> str:
        """Return a token for which another node gives a browser the cookie. It does not reveal the cookie."""
        regular_ms = (now_ms // HANDOVER_PERIOD_MS + 3) * HANDOVER_PERIOD_MS
        return self._handover(max(regular_ms, self.handover_used_ms + 1))

    def use_handover(self, handover: str, now_ms: int) -> ConsoleSession | None:
        """Return the session after the use of a handover, or None if that is false, has expired or was used."""
        digits = handover.partition(".")[2].partition(".")[0]
        expires_ms = int(digits) if digits.isascii() and digits.isdigit() and len(digits) < 20 else 0
        if expires_ms <= max(now_ms, self.handover_used_ms) or not is_same_secret(handover, self._handover(expires_ms)):
            return None
        return msgspec.structs.replace(self, handover_used_ms=expires_ms)

    def merged_with(self, other: ConsoleSession) -> ConsoleSession:
        """Return what two nodes know of this session together. The order of the two does not matter."""
        used_ms = max(self.handover_used_ms, other.handover_used_ms)
        return msgspec.structs.replace(self, handover_used_ms=used_ms, has_ended=self.has_ended or other.has_ended)

    def _handover(self, expires_ms: int) -> str:
        proof = hmac.digest(self.secret.encode(), b"%d" % expires_ms, "sha256").hex()
        return f"{self.session_id}.{expires_ms}.{proof}"


def is_same_secret(given: str, expected: str) -> bool:
    """Compare two texts in constant time."""
    return hmac.compare_digest(given.encode(errors="replace"), expected.encode())


class KnownSession(NamedTuple):
    """A session in this node's table."""

    session: ConsoleSession
    compared_s: float
    """When this node last compared it with the other nodes."""


class SessionTable:
    """Keeps a bounded number of sessions, and removes the least recently used one first.

    It keeps ended sessions, too, because a node that has missed the logout would bring them back.
    """

    def __init__(self) -> None:
        self._sessions: dict[str, KnownSession] = {}
        self._by_user: dict[str, dict[str, None]] = {}

    def find_session(self, session_id: str) -> KnownSession | None:
        """Return a session, which may have ended or expired."""
        return self._sessions.get(session_id)

    def merge_session(self, session: ConsoleSession, compared_s: float | None = None) -> None:
        """Add a session, or what another node knows of it.

        Args:
            compared_s: None leaves that time as it is.
        """
        known = self._remove(session.session_id) or KnownSession(session, float("-inf"))
        compared_s = known.compared_s if compared_s is None else compared_s
        self._sessions[session.session_id] = KnownSession(known.session.merged_with(session), compared_s)
        of_user = self._by_user.setdefault(session.user, {})
        of_user[session.session_id] = None
        if len(of_user) > SESSIONS_PER_USER_MAX:
            self._remove(next(iter(of_user)))
        if len(self._sessions) > SESSIONS_MAX:
            self._remove(next(iter(self._sessions)))

    def _remove(self, session_id: str) -> KnownSession | None:
        known = self._sessions.pop(session_id, None)
        if known is not None:
            del self._by_user[known.session.user][session_id]
            if not self._by_user[known.session.user]:
                del self._by_user[known.session.user]
        return known
