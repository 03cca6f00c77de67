"""An identity provider for tests. It signs with `cryptography` alone, so that it can also make invalid tokens."""

import json
from base64 import urlsafe_b64encode
from functools import cache
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils

ISSUER, AUDIENCE = "https://id.example", "ottla"


@cache
def private_key(name: str) -> rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey:
    """The keys `rsa` and `weak` are RSA keys; all others are P-256 keys."""
    if name in ("rsa", "weak"):
        return rsa.generate_private_key(65537, 2048 if name == "rsa" else 1024)
    return ec.generate_private_key(ec.SECP256R1())


def segment(value: object) -> str:
    data = value if isinstance(value, bytes) else json.dumps(value).encode()
    return urlsafe_b64encode(data).decode().rstrip("=")


def public_jwk(name: str, **more: object) -> dict[str, Any]:
    key = private_key(name)
    if isinstance(key, rsa.RSAPrivateKey):
        modulus = key.public_key().public_numbers().n.to_bytes(key.key_size // 8)
        return {"kid": name, "kty": "RSA", "n": segment(modulus), "e": "AQAB", **more}
    point = key.public_key().public_numbers()
    x, y = segment(point.x.to_bytes(32)), segment(point.y.to_bytes(32))
    return {"kid": name, "kty": "EC", "crv": "P-256", "x": x, "y": y, **more}


def key_set(*names: str) -> bytes:
    return json.dumps({"keys": [public_jwk(each) for each in names]}).encode()


def write_key_set(file: Path, *names: str) -> str:
    """Return the URL of the file."""
    file.write_bytes(key_set(*names))
    return file.as_uri()


def signed(header: object, payload: object, key_name: str) -> str:
    text, key = f"{segment(header)}.{segment(payload)}", private_key(key_name)
    if isinstance(key, rsa.RSAPrivateKey):
        return f"{text}.{segment(key.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))}"
    r, s = utils.decode_dss_signature(key.sign(text.encode(), ec.ECDSA(hashes.SHA256())))
    return f"{text}.{segment(r.to_bytes(32) + s.to_bytes(32))}"


def claims_of(expires_s: object, **changes: object) -> dict[str, object]:
    """A change to None removes the claim."""
    found = {"iss": ISSUER, "aud": AUDIENCE, "sub": "tina", "exp": expires_s, **changes}
    return {name: value for name, value in found.items() if value is not None}


def token(expires_s: object, key: str = "ec", header: dict[str, object] | None = None, **changes: object) -> str:
    usual = {"alg": "RS256" if key in ("rsa", "weak") else "ES256", "kid": key}
    return signed({**usual, **(header or {})}, claims_of(expires_s, **changes), key)
