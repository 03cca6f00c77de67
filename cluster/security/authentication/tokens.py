"""Validates JSON Web Tokens against the public keys of an identity provider (RFC 7519, RFC 8725). Pure.

Importing this module loads joserfc and cryptography, so only nodes that accept tokens do so.
"""

from base64 import urlsafe_b64decode
from collections.abc import Mapping
from typing import Any

import msgspec
from joserfc import jwt
from joserfc.errors import ClaimError, ExpiredTokenError, JoseError
from joserfc.jwk import ECKey, RSAKey
from joserfc.jws import JWSRegistry

from ottla.cluster.security.authentication.errors import InvalidTokenError
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.settings import TokenSettings

ALGORITHMS = ("RS256", "ES256")
TOKEN_BYTES_MAX = 1 << 20
"""The highest value of sasl.server.max.receive.size, which is the limit that clients meet."""
SUBJECT_LENGTH_MAX = 255
RSA_BITS_MIN = 2048
KEYS_MAX = 100
EXPIRY_MAX_S = 1 << 40
"""A later expiry counts as this one, so that timers and Kafka's 64-bit fields can hold it."""

SigningKey = RSAKey | ECKey


class _TokenHeader(msgspec.Struct):
    """The header fields that decide how a token is checked. Keys and URLs in a header (jwk, jku, x5u) are ignored."""

    alg: str
    kid: str
    crit: Any = msgspec.UNSET
    b64: Any = msgspec.UNSET


class _KeySetDocument(msgspec.Struct):
    keys: list[dict[str, Any]]


class _LongTokenRegistry(JWSRegistry):
    """Accepts headers with a certificate chain, and claims with many groups, which some providers send."""

    max_header_length = max_payload_length = TOKEN_BYTES_MAX


_REGISTRY = _LongTokenRegistry(algorithms=ALGORITHMS, strict_check_header=False)


def parse_key_set(document: bytes) -> dict[str, SigningKey]:
    """Return the usable keys of a JWKS by their id. Raises ValueError if the document is not a JWKS."""
    try:
        entries = msgspec.json.decode(document, type=_KeySetDocument).keys
    except msgspec.DecodeError, ValueError, RecursionError:
        raise ValueError('it is not a JSON object with a list "keys"') from None
    if len(entries) > KEYS_MAX:
        raise ValueError(f"it has {len(entries)} keys; the maximum is {KEYS_MAX}")
    return {entry["kid"]: key for entry in entries if (key := _signing_key(entry)) is not None}


def _signing_key(entry: dict[str, Any]) -> SigningKey | None:
    """Return None for keys of other types and purposes, which a JWKS may contain (RFC 7517, section 5)."""
    if not isinstance(entry.get("kid"), str) or entry.get("use", "sig") != "sig":
        return None
    try:
        if entry.get("kty") == "RSA" and int.from_bytes(_decoded(entry["n"])).bit_length() >= RSA_BITS_MIN:
            return RSAKey.import_key({name: entry[name] for name in entry.keys() & {"kty", "n", "e", "alg"}})
        if entry.get("kty") == "EC":
            return ECKey.import_key({name: entry[name] for name in entry.keys() & {"kty", "crv", "x", "y", "alg"}})
    except JoseError, KeyError, TypeError, ValueError:
        return None
    return None


def _decoded(segment: str) -> bytes:
    return urlsafe_b64decode(segment + "==")


def key_id_of(token: str) -> str:
    """Return the id of the key that a token names. Raises InvalidTokenError if no key could make it valid."""
    if len(token) > TOKEN_BYTES_MAX or not token.isascii() or token.count(".") != 2:
        raise InvalidTokenError(f"it is not a signed JWT of at most {TOKEN_BYTES_MAX} bytes")
    try:
        header = msgspec.json.decode(_decoded(token.partition(".")[0]), type=_TokenHeader)
    except msgspec.DecodeError, ValueError, RecursionError:
        raise InvalidTokenError("its header is not a JSON object with alg and kid") from None
    if header.alg not in ALGORITHMS:
        raise InvalidTokenError(f"its algorithm is not {' or '.join(ALGORITHMS)}")
    if header.crit is not msgspec.UNSET or header.b64 is not msgspec.UNSET:
        raise InvalidTokenError("its header requires an extension (crit, b64)")
    return header.kid


def validate_token(token: str, keys: Mapping[str, SigningKey], settings: TokenSettings, wall_ms: int) -> Login:
    """Return the identity that a token proves. Raises InvalidTokenError."""
    key = keys.get(key_id_of(token))
    if key is None:
        raise InvalidTokenError("its key (kid) is not in the provider's key set")
    try:
        claims = jwt.decode(token, key, algorithms=ALGORITHMS, registry=_REGISTRY).claims
    except JoseError, TypeError, ValueError, RecursionError:
        raise InvalidTokenError("its signature or its encoding is wrong") from None
    _check_claims(claims, settings, wall_ms)
    subject = claims.get(settings.subject_claim)
    if not (isinstance(subject, str) and 0 < len(subject) <= SUBJECT_LENGTH_MAX and subject.isprintable()):
        raise InvalidTokenError(f"its claim {settings.subject_claim} is not a name")
    return Login(f"User:{subject}", expires_ms=int((min(claims["exp"], EXPIRY_MAX_S) + settings.clock_skew_s) * 1000))


def _check_claims(claims: dict[str, Any], settings: TokenSettings, wall_ms: int) -> None:
    required = jwt.JWTClaimsRegistry(
        now=wall_ms // 1000,
        leeway=settings.clock_skew_s,
        exp={"essential": True},
        iss={"essential": True, "value": settings.issuer},
        aud={"essential": True, "values": list(settings.audiences)},
    )
    try:
        # Like Kafka, ignore the time of issue: only nbf makes a token valid later (RFC 7519, section 4.1.6).
        required.validate({name: value for name, value in claims.items() if name != "iat"})
    except ExpiredTokenError:
        raise InvalidTokenError("it has expired") from None
    except ClaimError as error:
        raise InvalidTokenError(f"its claim {error.claim} is missing or not accepted") from None
