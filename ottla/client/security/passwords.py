"""Salts passwords for SCRAM credentials, so that the cluster never receives a password (KIP-554)."""

import hashlib
import os

from ottla.v1 import admin_pb2 as pb

MECHANISMS = {"SCRAM-SHA-256": pb.SCRAM_MECHANISM_SHA_256, "SCRAM-SHA-512": pb.SCRAM_MECHANISM_SHA_512}
ITERATIONS_MIN, ITERATIONS_MAX = 4096, 16384
SALT_BYTES = 24


def scram_mechanism(name: str) -> pb.ScramMechanism.ValueType:
    """Return a mechanism by its name in SASL. Raises ValueError."""
    if name.upper() not in MECHANISMS:
        raise ValueError(f"there is no mechanism {name!r}: use {' or '.join(MECHANISMS)}")
    return MECHANISMS[name.upper()]


def mechanism_name(mechanism: pb.ScramMechanism.ValueType) -> str:
    """Return a mechanism's name in SASL."""
    return pb.ScramMechanism.Name(mechanism).replace("_MECHANISM", "").replace("_", "-")


def salted_credential(user: str, password: str, mechanism: str, iterations: int) -> pb.ScramCredentialUpsertion:
    """Return a credential with a new salt. As in Kafka, SASLprep is not applied. Raises ValueError."""
    number = scram_mechanism(mechanism)
    if not password:
        raise ValueError(f"the password of {user!r} is empty")
    if not ITERATIONS_MIN <= iterations <= ITERATIONS_MAX:
        raise ValueError(f"{iterations} iterations are not accepted: use {ITERATIONS_MIN} to {ITERATIONS_MAX}")
    salt = os.urandom(SALT_BYTES)
    salted = hashlib.pbkdf2_hmac(f"sha{mechanism[-3:]}", password.encode(), salt, iterations)
    return pb.ScramCredentialUpsertion(
        user=user, mechanism=number, iterations=iterations, salt=salt, salted_password=salted
    )
