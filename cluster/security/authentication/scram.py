"""The server's side of SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), as Kafka's clients use them. Pure.

docs/design/listeners.md#logins explains why no library does this.
"""

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from typing import NamedTuple

from ottla.cluster.security.authentication.errors import invalid_credentials
from ottla.cluster.security.authentication.login import Login, SaslStep
from ottla.cluster.security.authentication.messages import check_authorization_id, malformed, sasl_name, text_of
from ottla.cluster.security.authentication.stored_users import StoredUsers
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism

MESSAGE_BYTES_MAX = 4096
_NONCE = r"[\x21-\x2b\x2d-\x7e]+"
_EXTENSIONS = r"(?:,[A-Za-z]+=[^,\x00]*)*"
_CLIENT_FIRST = re.compile(rf"([ny],(?:a=([^,]*))?,)(n=([^,]+),r=({_NONCE}){_EXTENSIONS})")
"""Kafka has no channel binding, so `p=` does not match."""
_CLIENT_FINAL = re.compile(rf"(c=([^,]+),r=({_NONCE}){_EXTENSIONS}),p=([^,]+)")


class _FirstRound(NamedTuple):
    """The values that the client's final message must fit."""

    user: str
    credential: ScramCredential
    gs2_header: str
    client_nonce: str
    messages: str
    """The first messages of the client and of the server, as they are signed."""


class ScramExchange:
    """One login with two messages from the client."""

    def __init__(self, mechanism: ScramMechanism, users: StoredUsers, server_nonce: str) -> None:
        """`server_nonce` must consist of random printable characters, and be new for each login."""
        self._mechanism = mechanism
        self._users = users
        self._server_nonce = server_nonce
        self._first: _FirstRound | None = None

    async def evaluate_message(self, message: bytes) -> SaslStep:
        """Answer the first or the final message. Raises LoginFailedError, LoginUnavailableError."""
        name = self._mechanism.sasl_name
        pattern = _CLIENT_FIRST if self._first is None else _CLIENT_FINAL
        match = pattern.fullmatch(text_of(message, name)) if len(message) <= MESSAGE_BYTES_MAX else None
        if match is None:
            raise malformed(name)
        return self._challenge(match) if self._first is None else self._verify(self._first, match)

    def _challenge(self, client_first: re.Match[str]) -> SaslStep:
        gs2_header, authorization_id, bare, escaped_user, client_nonce = client_first.groups("")
        user = sasl_name(escaped_user, self._mechanism.sasl_name)
        check_authorization_id(sasl_name(authorization_id, self._mechanism.sasl_name), user)
        credential = self._users.credential_of(user, self._mechanism)
        salt = b64encode(credential.salt).decode()
        reply = f"r={client_nonce}{self._server_nonce},s={salt},i={credential.iterations}"
        self._first = _FirstRound(user, credential, gs2_header, client_nonce, f"{bare},{reply}")
        return SaslStep(reply.encode())

    def _verify(self, first: _FirstRound, client_final: re.Match[str]) -> SaslStep:
        without_proof, encoded_binding, nonce, encoded_proof = client_final.groups("")
        try:
            binding, proof = b64decode(encoded_binding, validate=True), b64decode(encoded_proof, validate=True)
        except ValueError:
            raise malformed(self._mechanism.sasl_name) from None
        sent_nonce = first.client_nonce + self._server_nonce
        # Before version 2.6.1, librdkafka repeats its own nonce.
        if nonce not in (sent_nonce, first.client_nonce + sent_nonce) or binding != first.gs2_header.encode():
            raise malformed(self._mechanism.sasl_name)
        user, credential, hash_name = first.user, first.credential, self._mechanism.hash_name
        signed = f"{first.messages},{without_proof}".encode()
        signature = hmac.digest(credential.stored_key, signed, hash_name)
        if len(proof) != len(signature):
            raise malformed(self._mechanism.sasl_name)
        client_key = bytes(left ^ right for left, right in zip(proof, signature, strict=True))
        is_proved = hmac.compare_digest(hashlib.new(hash_name, client_key).digest(), credential.stored_key)
        if not (is_proved and self._users.is_current(user, self._mechanism, credential)):
            raise invalid_credentials(user, exists=self._users.has_user(user))
        return SaslStep(b"v=" + b64encode(hmac.digest(credential.server_key, signed, hash_name)), Login.of_user(user))
