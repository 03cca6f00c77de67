"""SCRAM credentials as the metadata log stores them (RFC 5802, KIP-554). Pure.

A credential does not contain the password. It allows guessing the password offline, so it is a secret.
"""

import hashlib
import hmac
from collections.abc import Mapping
from enum import IntEnum

from msgspec import Struct, structs

from ottla.common.secret import HIDDEN

ITERATIONS_MIN, ITERATIONS_MAX = 4096, 16384


class ScramMechanism(IntEnum):
    """The SCRAM mechanisms, with Kafka's numbers."""

    SCRAM_SHA_256 = 1
    SCRAM_SHA_512 = 2

    @property
    def sasl_name(self) -> str:
        """The mechanism's name in SASL, such as SCRAM-SHA-256."""
        return self.name.replace("_", "-")

    @property
    def hash_name(self) -> str:
        """The name of the mechanism's hash function in hashlib."""
        return f"sha{self.name[-3:]}"


class ScramCredential(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The values with which a node verifies one user's password for one mechanism."""

    salt: bytes
    stored_key: bytes
    server_key: bytes
    iterations: int
    sessions_id: bytes = b""
    """A new id ends the user's sessions. A change without one keeps the id, and so the sessions.

    It is stored because a node may see several changes at once. Nodes before 0.7.0 drop it.
    """

    def ending_sessions(self) -> ScramCredential:
        """Return this credential with a new `sessions_id`, which is the same if its request is repeated."""
        return structs.replace(self, sessions_id=hashlib.sha256(self.salt + self.stored_key).digest()[:16])

    @classmethod
    def of_salted_password(
        cls, mechanism: ScramMechanism, salted_password: bytes, salt: bytes, iterations: int
    ) -> ScramCredential:
        """Derive the keys from a salted password, which is as good as the password for a login."""
        name = mechanism.hash_name
        return cls(
            salt=salt,
            stored_key=hashlib.new(name, hmac.digest(salted_password, b"Client Key", name)).digest(),
            server_key=hmac.digest(salted_password, b"Server Key", name),
            iterations=iterations,
        )

    @classmethod
    def of_password(
        cls, mechanism: ScramMechanism, password: str, salt: bytes, iterations: int = ITERATIONS_MIN
    ) -> ScramCredential:
        """Derive the keys from a password, which takes milliseconds. As in Kafka, SASLprep is not applied."""
        salted = hashlib.pbkdf2_hmac(mechanism.hash_name, password.encode(), salt, iterations)
        return cls.of_salted_password(mechanism, salted, salt, iterations)

    def __repr__(self) -> str:
        return f"ScramCredential(iterations={self.iterations}, keys={HIDDEN})"


ScramCredentials = Mapping[str, Mapping[ScramMechanism, ScramCredential]]
"""All credentials by user name, without `User:`. No user is without a credential."""


class SecretBytes(bytes):
    """Bytes that assertions and log lines do not show."""

    __slots__ = ()

    def __repr__(self) -> str:
        return HIDDEN

    __str__ = __repr__
