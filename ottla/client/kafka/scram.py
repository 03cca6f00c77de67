"""The client's side of SCRAM (RFC 5802), as Kafka uses it.

Kafka and Ottla take the user name and the password as they are. Libraries follow the RFC and normalize both with
SASLprep, so that a password such as "E=mc²" would never match.
"""

import hashlib
import hmac
import secrets
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable

from ottla.client.errors import AuthenticationError

ITERATIONS = range(4096, 16384 + 1)
"""Kafka's limits. With fewer, a false server could guess the password cheaply. More would block the client."""


async def log_in_with_scram(
    address: str, mechanism: str, user: str, password: str, exchange: Callable[[str], Awaitable[str]]
) -> None:
    """Prove the password, and check that the server knows it, too. `exchange` sends a message and returns the answer.

    Raises AuthenticationError.
    """
    hash_name, nonce = mechanism.removeprefix("SCRAM-").replace("-", "").lower(), secrets.token_hex(16)
    first = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={nonce}"
    challenge = await exchange(f"n,,{first}")
    try:
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        both_nonces, salt, iterations = fields["r"], b64decode(fields["s"], validate=True), int(fields["i"])
    except KeyError, ValueError:
        raise AuthenticationError(address, "the server's SCRAM challenge is malformed") from None
    if not both_nonces.startswith(nonce) or "m" in fields:
        raise AuthenticationError(address, "the server's SCRAM challenge does not answer this login")
    if iterations not in ITERATIONS:
        limits = f"{ITERATIONS[0]} to {ITERATIONS[-1]}"
        raise AuthenticationError(address, f"the server asks for {iterations} SCRAM iterations, not {limits}")
    salted = hashlib.pbkdf2_hmac(hash_name, password.encode(), salt, iterations)
    # "biws" is "n,," in Base64: there is no channel binding.
    final = f"c=biws,r={both_nonces}"
    signed = f"{first},{challenge},{final}".encode()
    client_key = hmac.digest(salted, b"Client Key", hash_name)
    signature = hmac.digest(hashlib.new(hash_name, client_key).digest(), signed, hash_name)
    proof = bytes(left ^ right for left, right in zip(client_key, signature, strict=True))
    answer = await exchange(f"{final},p={b64encode(proof).decode()}")
    expected = b"v=" + b64encode(hmac.digest(hmac.digest(salted, b"Server Key", hash_name), signed, hash_name))
    if not hmac.compare_digest(answer.partition(",")[0].encode(), expected):
        raise AuthenticationError(address, "the server has not proved that it knows the password")
