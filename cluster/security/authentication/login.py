"""The result of a successful authentication."""

from typing import NamedTuple, Protocol

PLAIN = "PLAIN"
SCRAM_SHA_256 = "SCRAM-SHA-256"
SCRAM_SHA_512 = "SCRAM-SHA-512"
OAUTHBEARER = "OAUTHBEARER"
MECHANISMS = (SCRAM_SHA_256, SCRAM_SHA_512, PLAIN, OAUTHBEARER)


class Login(NamedTuple):
    """A client's proved identity."""

    principal: str
    user: str = ""
    """The stored user whose deletion or new password ends the session; empty for tokens and certificates."""
    expires_ms: int | None = None
    """The end of the credential in milliseconds since the epoch; None if it has no end."""

    @classmethod
    def of_user(cls, user: str) -> Login:
        """Return the login of a stored user."""
        return cls(f"User:{user}", user)


class SaslStep(NamedTuple):
    """The server's reply to one SASL message."""

    reply: bytes
    login: Login | None = None
    """None if the client must send another message."""


class SaslExchange(Protocol):
    """The server's side of one login with one mechanism."""

    async def evaluate_message(self, message: bytes) -> SaslStep:
        """Process the client's next message. Raises LoginFailedError, LoginUnavailableError."""
        ...
