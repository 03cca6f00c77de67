"""Finds the credentials of users in the metadata, and invents some for names that have none. Pure."""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Mapping
from itertools import islice
from typing import NamedTuple

from ottla.cluster.security.authentication.errors import LoginUnavailableError
from ottla.kraft.metadata.scram import ITERATIONS_MIN, ScramCredential, ScramCredentials, ScramMechanism
from ottla.kraft.metadata_cache import Metadata

SALT_BYTES = 24
SAMPLED_USERS = 100
"""How many users are looked at to find out what most credentials look like."""


class _CredentialShape(NamedTuple):
    """The part of a credential that a client sees before it has proved anything."""

    iterations: int
    salt_bytes: int


_DEFAULT_SHAPE = _CredentialShape(ITERATIONS_MIN, SALT_BYTES)


class StoredUsers:
    """Gives a credential for every name, so that a login takes the same steps whether or not its user exists.

    A name without a credential gets an invented one, a decoy, which matches no password. A client must not be able to
    recognize it, so its salt is the same on all nodes and at all times, and it has the shape of most real credentials.
    """

    def __init__(self, metadata: Metadata) -> None:
        self._metadata = metadata
        self._is_loaded = False
        self._seen: ScramCredentials | None = None
        """The credentials for which `_shapes` and `_version` were last updated."""
        self._shapes: Mapping[ScramMechanism, _CredentialShape] = {}
        """The shape of the decoys, for each mechanism that is in use."""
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
        # The decoy is also computed for a real user, so that the time of the answer does not tell them apart.
        decoy = self._decoy_for(user, mechanism)
        return self._stored_for(user).get(mechanism, decoy)

    def mechanism_for_password(self, user: str) -> ScramMechanism:
        """Return the mechanism whose credential checks a password: the faster one, if the user has both.

        An unknown user gets a mechanism that real users have, if there are any.
        """
        self._follow_image()
        candidates = self._stored_for(user) or self._shapes or ScramMechanism
        return min(candidates)

    def has_user(self, user: str) -> bool:
        """Return whether a user has any credential."""
        return user in self._metadata.image.scram_credentials

    def is_current(self, user: str, mechanism: ScramMechanism, credential: ScramCredential) -> bool:
        """Return whether a credential is real, and has not been replaced or deleted."""
        return self._stored_for(user).get(mechanism) == credential

    def credentials_digest(self, user: str) -> bytes:
        """Return a value that changes when a user's password is set or deleted."""
        digest = hashlib.sha256()
        for _, credential in sorted(self._stored_for(user).items()):
            digest.update(credential.salt + credential.stored_key)
        return digest.digest()

    def require_loaded(self) -> None:
        """Raise LoginUnavailableError until this node knows the users."""
        if not self._is_loaded:
            raise LoginUnavailableError("this node has just started and does not know the users yet: try again")

    def _stored_for(self, user: str) -> Mapping[ScramMechanism, ScramCredential]:
        return self._metadata.image.scram_credentials.get(user, {})

    def _decoy_for(self, user: str, mechanism: ScramMechanism) -> ScramCredential:
        shape = self._shapes.get(mechanism, _DEFAULT_SHAPE)
        seed = self._metadata.image.decoy_key + bytes([mechanism]) + user.encode()
        salt = hashlib.shake_256(seed).digest(shape.salt_bytes)
        zeros = bytes(hashlib.new(mechanism.hash_name).digest_size)
        return ScramCredential(salt=salt, stored_key=zeros, server_key=zeros, iterations=shape.iterations)

    def _follow_image(self) -> None:
        users = self._metadata.image.scram_credentials
        if users is self._seen:
            return
        self._seen = users
        self._version += 1
        self._shapes = _most_common_shapes(users)


def _most_common_shapes(users: ScramCredentials) -> dict[ScramMechanism, _CredentialShape]:
    """Return the most common shape of each mechanism. A tie goes to the greater shape, so that all nodes agree."""
    counts: dict[ScramMechanism, Counter[_CredentialShape]] = defaultdict(Counter)
    for credentials in islice(users.values(), SAMPLED_USERS):
        for mechanism, credential in credentials.items():
            counts[mechanism][_CredentialShape(credential.iterations, len(credential.salt))] += 1
    return {mechanism: max(shapes, key=lambda shape: (shapes[shape], shape)) for mechanism, shapes in counts.items()}
