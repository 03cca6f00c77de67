"""Checks passwords against SCRAM credentials, for SASL PLAIN and for HTTP's Basic scheme."""

import asyncio
import hashlib
import hmac
import secrets

from ottla.cluster.security.authentication.errors import invalid_credentials
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.stored_users import SALT_BYTES, StoredUsers
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.kraft.metadata.requests import ScramChange
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism

CACHED_USERS_MAX = 10_000


class PasswordVerifier:
    """Checks one password at a time in a thread, which takes milliseconds. The other CPU thread stays free for records.

    It remembers a keyed hash of each user's last correct password, together with the credential that it matched.
    """

    def __init__(self, users: StoredUsers) -> None:
        self._users = users
        self._thread = asyncio.Lock()
        self._key = secrets.token_bytes(32)
        self._verified: dict[str, tuple[ScramCredential, bytes]] = {}

    async def verify_password(self, user: str, password: bytes) -> Login:
        """Return the user's identity. Raises LoginFailedError, LoginUnavailableError."""
        mechanism = self._users.mechanism_for_password(user)
        credential = self._users.credential_of(user, mechanism)
        digest = hmac.digest(self._key, password, "sha256")
        matched, known_digest = self._verified.get(user, (None, b""))
        if hmac.compare_digest(digest, known_digest) and matched == credential:
            return Login.of_user(user)
        async with self._thread:
            is_right = await run_in_cpu_thread(_matches, mechanism, credential, password)
        if not (is_right and self._users.is_current(user, mechanism, credential)):
            raise invalid_credentials(user, exists=self._users.has_user(user))
        self._verified[user] = credential, digest
        if len(self._verified) > CACHED_USERS_MAX:
            del self._verified[next(iter(self._verified))]
        return Login.of_user(user)


def _matches(mechanism: ScramMechanism, credential: ScramCredential, password: bytes) -> bool:
    salted = hashlib.pbkdf2_hmac(mechanism.hash_name, password, credential.salt, credential.iterations)
    derived = ScramCredential.of_salted_password(mechanism, salted, credential.salt, credential.iterations)
    return hmac.compare_digest(derived.stored_key, credential.stored_key)


def password_changes(user: str, password: str) -> tuple[ScramChange, ...]:
    """Return the changes that set a user's password for both mechanisms and end its sessions, in milliseconds."""
    return tuple(
        ScramChange(
            user=user,
            mechanism=mechanism,
            credential=ScramCredential.of_password(
                mechanism, password, secrets.token_bytes(SALT_BYTES)
            ).ending_sessions(),
        )
        for mechanism in ScramMechanism
    )
