"""The authentication of a node without a broker: users in an image, and an audit log in memory."""

import json
from base64 import b64encode
from collections.abc import Sequence
from functools import cache
from typing import Any

from ottla.cluster.clocks.loop_clock import LoopClock
from ottla.cluster.security.audit.audit_log import AuditLog
from ottla.cluster.security.authentication.authenticator import Authenticator, NodeLogins
from ottla.cluster.security.authentication.settings import SaslSettings
from ottla.cluster.security.authentication.token_verifier import TokenVerifier
from ottla.common.clock import wall_ms
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism
from ottla.kraft.metadata_cache import MetadataCache


class WallLoopClock(LoopClock):
    """Follows the event loop, in real or in virtual time."""

    may_delete = True

    def wall_ms(self) -> int:
        return wall_ms()

    def shown_ms(self) -> int:
        return self.wall_ms()


class LinesInMemory:
    """An audit sink that fails while `error` is set."""

    def __init__(self) -> None:
        self.lines: list[dict[str, Any]] = []
        self.error: Exception | None = None

    async def write_lines(self, lines: Sequence[bytes]) -> None:
        if self.error is not None:
            raise self.error
        self.lines += map(json.loads, lines)


@cache
def credentials_of(password: str) -> dict[ScramMechanism, ScramCredential]:
    return {each: ScramCredential.of_password(each, password, password.encode().ljust(20)) for each in ScramMechanism}


def image_of(**passwords: str) -> MetadataImage:
    users = {name: credentials_of(password) for name, password in passwords.items()}
    return MetadataImage(scram_credentials=users, decoy_key=b"k" * 32)


def basic(user: str, password: str) -> str:
    return f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"


class LoginsLab:
    """Has the users anna and bob, whose passwords are their names with `-secret`."""

    def __init__(self, settings: SaslSettings) -> None:
        self.metadata = MetadataCache(image_of(anna="anna-secret", bob="bob-secret"))
        clock, self._sink = WallLoopClock(), LinesInMemory()
        self.node = NodeLogins(self.metadata, clock, AuditLog(1, clock, self._sink), 20)
        self.node.users.mark_loaded()
        tokens = settings.tokens and TokenVerifier(settings.tokens, clock)
        self.authenticator = Authenticator(settings, self.node, tokens)

    def set_users(self, **passwords: str) -> None:
        old, self.metadata.image = self.metadata.image, image_of(**passwords)
        self.node.sessions.users_changed(old.scram_credentials, self.metadata.image.scram_credentials)

    async def audited(self) -> list[dict[str, Any]]:
        await self.node.audit.flush_events()
        return self._sink.lines
