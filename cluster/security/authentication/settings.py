"""How one listener authenticates its clients."""

from typing import NamedTuple


class TokenSettings(NamedTuple):
    """The identity provider whose tokens a listener accepts."""

    jwks_url: str
    issuer: str
    audiences: tuple[str, ...]
    subject_claim: str = "sub"
    clock_skew_s: int = 30
    refresh_ms: int = 3_600_000
    """The time between two reads of the provider's keys."""
    backoff_ms: int = 10_000
    """The shortest time between two reads."""


class SaslSettings(NamedTuple):
    """The mechanisms and limits of a listener that requires a login."""

    mechanisms: tuple[str, ...]
    tokens: TokenSettings | None = None
    """None unless OAUTHBEARER is enabled."""
    max_frame_bytes: int = 32 << 10
    login_timeout_ms: int = 10_000
    failure_delay_ms: int = 100
    session_ms: int = 0
    """The longest session of a Kafka client; 0 for no limit."""
