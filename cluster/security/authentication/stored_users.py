"""Finds the credentials of users in the metadata, and invents some for names that have none. Pure."""

import hashlib
from collections import Counter
from collections.abc import Mapping
from itertools import islice
from typing import NamedTuple

from ottla.cluster.security.authentication.errors import LoginUnavailableError
from ottla.kraft.metadata.scram import ITERATIONS_MIN, ScramCredential, ScramCredentials, ScramMechanism
from ottla.kraft.metadata_cache import Metadata

SALT_BYTES = 24
SAMPLED_USERS = 100


class _CredentialShape(NamedTuple):
    """The part of a credential that a client sees before it has proved anything."""

    iterations: int
    salt_bytes: int


class StoredUsers:
    """Gives a credential for every name, so that a login takes the same steps whether or not its user exists.

    A decoy has the same salt on all nodes and at all times, looks like most real credentials, and matches no password.
    """

    def __init__(self, metadata: Metadata) -> None:
        self._metadata = metadata
        self._is_loaded = False
        self._seen: ScramCredentials | None = None
        self._shapes: Mapping[ScramMechanism, _CredentialShape] = {}
        self._version = 0

    def mark_loaded(self) -> None:
        """Begin to answer. Until now the image may have lacked new users, and contained deleted ones."""
        self._is_loaded = True

    @property
    def version(self) -> int:
        """A number that changes with every change of a credential."""
        self._follow_image()
        return self._version

    def credential_of(self, user: str, mechanism: ScramMechanism) -> ScramCredential:
        """Return a user's credential, or a decoy. Raises LoginUnavailableError."""
        self.require_loaded()
        self._follow_image()
        image = self._metadata.image
        iterations, salt_bytes = self._shapes.get(mechanism, (ITERATIONS_MIN, SALT_BYTES))
        salt = hashlib.shake_256(image.decoy_key + bytes([mechanism]) + user.encode()).digest(salt_bytes)
        no_key = bytes(hashlib.new(mechanism.hash_name).digest_size)
        decoy = ScramCredential(salt=salt, stored_key=no_key, server_key=no_key, iterations=iterations)
        return image.scram_credentials.get(user, {}).get(mechanism, decoy)

    def mechanism_for_password(self, user: str) -> ScramMechanism:
        """Return the mechanism whose credential checks a password: the faster one, if the user has both."""
        self._follow_image()
        return min(self._metadata.image.scram_credentials.get(user) or self._shapes or ScramMechanism)

    def has_user(self, user: str) -> bool:
        """Return whether a user has any credential."""
        return user in self._metadata.image.scram_credentials

    def is_current(self, user: str, mechanism: ScramMechanism, credential: ScramCredential) -> bool:
        """Return whether a credential is real, and has not been replaced or deleted."""
        return self._metadata.image.scram_credentials.get(user, {}).get(mechanism) == credential

    def credentials_digest(self, user: str) -> bytes:
        """Return a value that changes when a user's password is set or deleted."""
        credentials = sorted(self._metadata.image.scram_credentials.get(user, {}).items())
        return hashlib.sha256(
            b"".join(credential.salt + credential.stored_key for _, credential in credentials)
        ).digest()

    def require_loaded(self) -> None:
        """Raise LoginUnavailableError until this node knows the users."""
        if not self._is_loaded:
            raise LoginUnavailableError("this node has just started and does not know the users yet: try again")

    def _follow_image(self) -> None:
        users = self._metadata.image.scram_credentials
        if users is self._seen:
            return
        self._seen = users
        self._version += 1
        counts = Counter(
            (mechanism, _CredentialShape(credential.iterations, len(credential.salt)))
            for credentials in islice(users.values(), SAMPLED_USERS)
            for mechanism, credential in credentials.items()
        )
        self._shapes = dict(sorted(counts, key=lambda shape: (counts[shape], shape)))
