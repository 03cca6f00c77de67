"""Ends connections and streams when their credential expires, or their user is deleted or gets a new password."""

import asyncio
from typing import Protocol

from ottla.cluster.security.authentication.login import Login
from ottla.common.clock import Clock
from ottla.kraft.metadata.scram import ScramCredentials

EXPIRED = "the session has expired"


class SessionHolder(Protocol):
    """A connection or stream that outlives the check of its credential."""

    def expire_session(self) -> None:
        """Accept no more requests until a new login. This must neither block nor raise."""
        ...

    def end_session(self, reason: str) -> None:
        """Stop serving the client at once. This must neither block nor raise."""
        ...


class OpenSessions:
    """Keeps the sessions of a node. A timer ends each, so that idle and busy clients are treated alike."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._sessions: dict[SessionHolder, tuple[str, asyncio.TimerHandle | None]] = {}
        self._by_user: dict[str, dict[SessionHolder, None]] = {}

    def open_session(self, holder: SessionHolder, login: Login, max_lifetime_ms: int = 0) -> int:
        """Begin or renew a session. Returns its lifetime in milliseconds. A lifetime of 0 is unlimited."""
        self.forget_session(holder)
        lifetime_ms = max_lifetime_ms
        if login.expires_ms is not None:
            left_ms = max(login.expires_ms - self._clock.wall_ms(), 1)
            lifetime_ms = min(left_ms, max_lifetime_ms or left_ms)
        timer = None
        if lifetime_ms:
            loop = asyncio.get_running_loop()
            timer = loop.call_later(lifetime_ms / 1000, self._expire, holder)
        self._sessions[holder] = login.user, timer
        if login.user:
            self._by_user.setdefault(login.user, {})[holder] = None
        return lifetime_ms

    def forget_session(self, holder: SessionHolder) -> None:
        """Remove the session of a holder, if it has one."""
        user, timer = self._sessions.pop(holder, ("", None))
        if timer is not None:
            timer.cancel()
        if user:
            del self._by_user[user][holder]
            if not self._by_user[user]:
                del self._by_user[user]

    def users_changed(self, old: ScramCredentials, new: ScramCredentials) -> None:
        """End the sessions of the stored users that were deleted, or whose credentials have a new `sessions_id`."""
        for user in tuple(self._by_user):
            if user not in new:
                self._end_sessions(user, "the user was deleted")
            elif new[user] is not old.get(user) and _sessions_ids(new, user) - _sessions_ids(old, user):
                self._end_sessions(user, "the user's password was changed")

    def _end_sessions(self, user: str, reason: str) -> None:
        for holder in tuple(self._by_user[user]):
            self.forget_session(holder)
            holder.end_session(reason)

    def _expire(self, holder: SessionHolder) -> None:
        self.forget_session(holder)
        holder.expire_session()


def _sessions_ids(users: ScramCredentials, user: str) -> set[bytes]:
    return {credential.sessions_id for credential in users.get(user, {}).values() if credential.sessions_id}
