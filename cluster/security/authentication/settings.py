"""How one listener authenticates its clients."""

from typing import NamedTuple


class TokenSettings(NamedTuple):
    """The identity provider whose tokens a listener accepts.

    refresh_ms: the time between two reads of its keys. backoff_ms: the shortest time between two reads.
    """

    jwks_url: str
    issuer: str
    audiences: tuple[str, ...]
    subject_claim: str = "sub"
    clock_skew_s: int = 30
    refresh_ms: int = 3_600_000
    backoff_ms: int = 10_000


class SaslSettings(NamedTuple):
    """The mechanisms and limits of a listener that requires a login.

    tokens: None unless OAUTHBEARER is enabled. session_ms: the longest session of a Kafka client; 0 for no limit.
    """

    mechanisms: tuple[str, ...]
    tokens: TokenSettings | None = None
    max_frame_bytes: int = 32 << 10
    login_timeout_ms: int = 10_000
    failure_delay_ms: int = 100
    session_ms: int = 0
