"""The SASL state of one Kafka connection: which request may come next (KIP-43, KIP-152, KIP-368). Pure."""

from collections.abc import Sequence
from enum import Enum, auto

from ottla.cluster.security.authentication.errors import (
    IllegalSaslStateError,
    LoginFailedError,
    UnsupportedMechanismError,
)
from ottla.cluster.security.authentication.login import Login

VERSION_REQUESTS_MAX = 4
"""A client repeats ApiVersions if the node does not know its version."""
REAUTHENTICATION_PAUSE_S = 1.0


class SaslPhase(Enum):
    """The next thing that a connection expects."""

    HANDSHAKE = auto()
    AUTHENTICATE = auto()
    """SaslAuthenticate requests."""
    RAW_MESSAGES = auto()
    """SASL messages without a request header, after SaslHandshake version 0."""
    REQUESTS = auto()
    """Any request: the client is logged in."""
    ENDED = auto()


class SaslState:
    """Follows the logins of one connection. A step that is not allowed raises LoginFailedError."""

    __slots__ = ("_mechanisms", "_reauthenticated_s", "_version_requests", "mechanism", "phase", "principal")

    def __init__(self, mechanisms: Sequence[str]) -> None:
        self._mechanisms = mechanisms
        self._version_requests = 0
        self._reauthenticated_s = float("-inf")
        self.phase = SaslPhase.HANDSHAKE
        self.mechanism = ""
        self.principal = ""
        """Empty until the first login has succeeded."""

    def allows_api_versions(self) -> bool:
        """Count an ApiVersions request of a client that is not logged in, and return whether to answer it."""
        self._version_requests += 1
        return self.phase is SaslPhase.HANDSHAKE and self._version_requests <= VERSION_REQUESTS_MAX

    def begin_login(self, mechanism: str, version: int, now_s: float) -> None:
        """Accept a SaslHandshake request."""
        if self.phase is SaslPhase.REQUESTS:
            self._check_reauthentication(mechanism, version, now_s)
            self._reauthenticated_s = now_s
        elif self.phase is not SaslPhase.HANDSHAKE:
            raise IllegalSaslStateError("a second SaslHandshake request during the login")
        elif mechanism not in self._mechanisms:
            raise UnsupportedMechanismError(f"the mechanism is not enabled: use {', '.join(self._mechanisms)}")
        self.mechanism = mechanism
        self.phase = SaslPhase.AUTHENTICATE if version else SaslPhase.RAW_MESSAGES

    def _check_reauthentication(self, mechanism: str, version: int, now_s: float) -> None:
        if not version:
            raise IllegalSaslStateError("re-authentication needs SaslHandshake version 1")
        if mechanism != self.mechanism:
            raise IllegalSaslStateError(f"re-authentication must use the same mechanism, {self.mechanism}")
        if now_s - self._reauthenticated_s < REAUTHENTICATION_PAUSE_S:
            raise IllegalSaslStateError("a connection may re-authenticate at most once a second")

    def continue_login(self) -> None:
        """Accept a SASL message."""
        if self.phase is SaslPhase.ENDED:
            raise IllegalSaslStateError("the connection has ended during the login")
        if self.phase not in (SaslPhase.AUTHENTICATE, SaslPhase.RAW_MESSAGES):
            raise IllegalSaslStateError("a SaslAuthenticate request needs a SaslHandshake request before it")

    def complete_login(self, login: Login) -> None:
        """Accept the identity that the mechanism has proved."""
        self.continue_login()
        if self.principal not in ("", login.principal):
            raise LoginFailedError(
                f"Authentication failed: re-authentication must keep the principal {self.principal}",
                principal=login.principal,
            )
        self.principal = login.principal
        self.phase = SaslPhase.REQUESTS
