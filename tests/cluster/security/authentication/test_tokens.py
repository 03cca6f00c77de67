"""Bearer tokens: the invalid ones that other systems have accepted (row A1), and the rotation of keys."""

import asyncio
import hmac
import json
import ssl
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trustme
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.authentication.authenticator import Authenticator
from ottla.cluster.security.authentication.errors import InvalidTokenError, LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.settings import SaslSettings, TokenSettings
from ottla.cluster.security.authentication.token_verifier import TokenVerifier
from ottla.cluster.security.authentication.tokens import SigningKey, parse_key_set, validate_token
from tests.cluster.security.authentication.logins_lab import LoginsLab
from tests.cluster.security.authentication.provider import (
    AUDIENCE,
    ISSUER,
    claims_of,
    key_set,
    private_key,
    public_jwk,
    segment,
    signed,
    token,
    write_key_set,
)
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

NOW_S = 1_800_000_000
LATER = NOW_S + 600
SETTINGS = TokenSettings("", ISSUER, (AUDIENCE, "second"))
HEADER = {"alg": "ES256", "kid": "ec"}


@pytest.fixture(scope="module")
def keys() -> dict[str, SigningKey]:
    entries = [
        *map(public_jwk, ("rsa", "ec", "weak")),
        public_jwk("for-encryption", use="enc"),
        public_jwk("for-es384", alg="ES384"),
        {"kid": "shared", "kty": "oct", "k": segment(b"s" * 32)},
        {"kid": "broken", "kty": "EC", "crv": "P-256", "x": 1},
        {"kty": "future"},
    ]
    return parse_key_set(json.dumps({"keys": entries}).encode())


def unsigned(algorithm: str) -> str:
    return f"{segment({'alg': algorithm, 'kid': 'ec'})}.{segment(claims_of(LATER))}."


def with_hmac(key_id: str, secret: bytes) -> str:
    text = f"{segment({'alg': 'HS256', 'kid': key_id})}.{segment(claims_of(LATER))}"
    return f"{text}.{segment(hmac.digest(secret, text.encode(), 'sha256'))}"


def with_part(number: int, text: str) -> str:
    parts = token(LATER).split(".")
    parts[number] = text
    return ".".join(parts)


def public_pem() -> bytes:
    return private_key("rsa").public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


INVALID: dict[str, tuple[Any, str]] = {
    "alg none": (lambda: unsigned("none"), "algorithm"),
    "alg nOnE": (lambda: unsigned("nOnE"), "algorithm"),
    "no signature": (lambda: unsigned("ES256"), "signature"),
    "signature of zeros": (lambda: with_part(2, segment(bytes(64))), "signature"),
    "HS256 with the public key": (lambda: with_hmac("rsa", public_pem()), "algorithm"),
    "HS256 with a key of the JWKS": (lambda: with_hmac("shared", b"s" * 32), "algorithm"),
    "RS256 with an EC key": (lambda: token(LATER, "rsa", {"kid": "ec"}), "signature"),
    "ES256 with an RSA key": (lambda: token(LATER, "ec", {"kid": "rsa"}), "signature"),
    "another key": (lambda: token(LATER, "evil", {"kid": "ec"}), "signature"),
    "own jwk": (lambda: token(LATER, "evil", {"jwk": public_jwk("evil")}), "key set"),
    "own jwk with a known kid": (lambda: token(LATER, "evil", {"kid": "ec", "jwk": public_jwk("evil")}), "signature"),
    "own jku": (lambda: token(LATER, "evil", {"jku": "https://127.0.0.1:1/keys"}), "key set"),
    "own x5u": (lambda: token(LATER, "evil", {"kid": "ec", "x5u": "https://127.0.0.1:1/cert"}), "signature"),
    "kid is a path": (lambda: token(LATER, "ec", {"kid": "../../dev/null"}), "key set"),
    "kid is a list": (lambda: token(LATER, "ec", {"kid": ["ec"]}), "header"),
    "no kid": (lambda: signed({"alg": "ES256"}, claims_of(LATER), "ec"), "header"),
    "short RSA key": (lambda: token(LATER, "weak"), "key set"),
    "key for encryption": (lambda: token(LATER, "for-encryption"), "key set"),
    "key for another algorithm": (lambda: token(LATER, "for-es384"), "signature"),
    "crit": (lambda: token(LATER, "ec", {"crit": ["policy"], "policy": 1}), "extension"),
    "crit of a known field": (lambda: token(LATER, "ec", {"crit": ["kid"]}), "extension"),
    "b64": (lambda: token(LATER, "ec", {"b64": False}), "extension"),
    "changed payload": (lambda: with_part(1, segment(claims_of(LATER, sub="admin"))), "signature"),
    "expired": (lambda: token(NOW_S - 30), "expired"),
    "no exp": (lambda: token(None), "exp"),
    "exp is text": (lambda: token(str(LATER)), "exp"),
    "exp is NaN": (lambda: token(float("nan")), "exp"),
    "exp is infinite": (lambda: token(float("inf")), "exp"),
    "not valid yet": (lambda: token(LATER, nbf=NOW_S + 31), "nbf"),
    "other audience": (lambda: token(LATER, aud=["shop"]), "aud"),
    "longer audience": (lambda: token(LATER, aud=f"{AUDIENCE}-test"), "aud"),
    "no audience": (lambda: token(LATER, aud=None), "aud"),
    "empty audience": (lambda: token(LATER, aud=[]), "aud"),
    "other issuer": (lambda: token(LATER, iss=f"{ISSUER}.evil"), "iss"),
    "issuer is a list": (lambda: token(LATER, iss=[ISSUER]), "iss"),
    "no issuer": (lambda: token(LATER, iss=None), "iss"),
    "no subject": (lambda: token(LATER, sub=None), "sub"),
    "empty subject": (lambda: token(LATER, sub=""), "sub"),
    "subject with a line break": (lambda: token(LATER, sub="tina\nadmin"), "sub"),
    "subject is not Unicode": (lambda: token(LATER, sub="\ud800"), "sub"),
    "payload is a list": (lambda: signed(HEADER, [claims_of(LATER)], "ec"), "encoding"),
    "deep payload": (lambda: signed(HEADER, b"[" * 20_000, "ec"), "encoding"),
    "deep header": (lambda: with_part(0, segment(b'{"x":' + b"[" * 20_000)), "header"),
    "encrypted": (lambda: f"{token(LATER)}.a.b", "not a signed JWT"),
    "too long": (lambda: token(LATER, filler="x" * 800_000), "not a signed JWT"),
    "empty": (lambda: "", "not a signed JWT"),
}


@pytest.mark.parametrize("name", INVALID)
def test_an_invalid_token_is_refused(name: str, keys: dict[str, SigningKey]) -> None:
    make, problem = INVALID[name]
    with pytest.raises(InvalidTokenError, match=problem):
        validate_token(make(), keys, SETTINGS, NOW_S * 1000)


def test_valid_tokens_name_their_subject_and_their_end(keys: dict[str, SigningKey]) -> None:
    for valid in (
        token(LATER),
        token(LATER, "rsa", {"typ": "at+jwt", "nonce": "n", "x5c": ["A" * 2000]}),
        token(LATER, aud=["shop", "second"], nbf=NOW_S + 30),
        token(LATER, iat=NOW_S + 60),
        token(LATER, filler="x" * 200_000),
    ):
        assert validate_token(valid, keys, SETTINGS, NOW_S * 1000) == Login("User:tina", "", (LATER + 30) * 1000)
    by_client = SETTINGS._replace(subject_claim="client_id")
    login = validate_token(token(10**400, client_id="billing"), keys, by_client, NOW_S * 1000)
    assert login.principal == "User:billing"
    assert (login.expires_ms or 0) < 2**63


async def test_an_unknown_key_is_fetched_at_most_once_per_backoff(tmp_path: Path) -> None:
    file, clock = tmp_path / "jwks.json", SetClock(wall=NOW_S * 1000)
    verifier = TokenVerifier(SETTINGS._replace(jwks_url=write_key_set(file, "ec")), clock)
    write_key_set(file, "ec", "second")
    await verifier.verify_token(token(LATER, "second"))
    write_key_set(file, "third")
    clock.seconds += 9
    with pytest.raises(InvalidTokenError):
        await verifier.verify_token(token(LATER, "third"))
    clock.seconds += 1
    await verifier.verify_token(token(LATER, "third"))
    with pytest.raises(InvalidTokenError):
        await verifier.verify_token(token(LATER, "ec"))
    file.write_text("<html>")
    clock.seconds += 10
    with pytest.raises(LoginUnavailableError):
        await verifier.verify_token(token(LATER, "fourth"))
    await verifier.verify_token(token(LATER, "third"))


@pytest.mark.parametrize("content", [None, b"[]", b'{"keys": []}'])
def test_a_file_without_keys_is_refused_at_the_start(content: bytes | None, tmp_path: Path) -> None:
    file = tmp_path / "jwks.json"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(ConfigurationError, match=r"sasl\.oauthbearer\.jwks\.endpoint\.url.*jwks\.json"):
        TokenVerifier(SETTINGS._replace(jwks_url=file.as_uri()), SetClock())


def test_keys_come_only_from_a_trusted_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"GET /keys?tenant=1 ")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(key_set("ec")), key_set("ec")))
        await reader.read()
        writer.transport.abort()

    async def run() -> None:
        async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
            url, clock = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}/keys?tenant=1", SetClock()
            verifier = TokenVerifier(SETTINGS._replace(jwks_url=url), clock)
            with pytest.raises(LoginUnavailableError):
                await verifier.verify_token(token(LATER))
            monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
            clock.seconds += 10
            assert (await verifier.verify_token(token(LATER))).principal == "User:tina"

    asyncio.run(run())


async def test_a_refused_token_is_checked_again_because_its_key_may_be_new(tmp_path):
    file, clock, lab = tmp_path / "jwks.json", SetClock(wall=NOW_S * 1000), LoginsLab(SaslSettings(("PLAIN",)))
    verifier, lab.node.clock = TokenVerifier(SETTINGS._replace(jwks_url=write_key_set(file, "ec")), clock), clock
    authenticator = Authenticator(SaslSettings(("OAUTHBEARER",), failure_delay_ms=0), lab.node, verifier)
    check = partial(authenticator.check_header, ANYBODY, "proxy")
    known, early = f"Bearer {token(LATER, 'ec')}", f"Bearer {token(LATER, 'second')}"
    for _ in range(2):
        with pytest.raises(LoginFailedError):
            await check(early)
        await check(known)
        clock.seconds += 10
    assert sum(each.get("count", 1) for each in await lab.audited() if each["event"] == "login") == 1
    write_key_set(file, "ec", "second")
    await check(early)


@pytest.mark.virtual_time
async def test_a_slow_read_of_the_keys_outlives_the_login_that_has_caused_it(monkeypatch):
    async def read_slowly(*_):
        await asyncio.sleep(8)
        return parse_key_set(key_set("ec"))

    monkeypatch.setattr(asyncio, "to_thread", read_slowly)
    verifier = TokenVerifier(SETTINGS._replace(jwks_url="https://provider/keys"), SetClock(wall=NOW_S * 1000))
    with pytest.raises(LoginUnavailableError):
        await verifier.verify_token(token(LATER, "ec"))
    assert await verifier.verify_token(token(LATER, "ec"))
