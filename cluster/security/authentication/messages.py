"""Parses the credentials that clients send: SASL PLAIN and OAUTHBEARER, and HTTP's Basic scheme. Pure."""

import re
from base64 import b64decode

from ottla.cluster.security.authentication.errors import LoginFailedError

_OAUTHBEARER = re.compile(r"[ny],(?:a=([^,\x01]*))?,\x01((?:[A-Za-z]+=[^\x01]*\x01)+)\x01")
_SASL_NAME = re.compile(r"(?:[^=,\x00]|=2C|=3D)*")


def text_of(message: bytes, mechanism: str) -> str:
    """Decode a message. Raises LoginFailedError."""
    try:
        return message.decode()
    except UnicodeDecodeError:
        raise malformed(mechanism) from None


def malformed(mechanism: str) -> LoginFailedError:
    """Return the error for a message that does not have the format of its mechanism."""
    return LoginFailedError(f"Authentication failed: the message is not valid for {mechanism}")


def sasl_name(escaped: str, mechanism: str) -> str:
    """Return a name in which `=2C` and `=3D` stand for comma and equals sign (RFC 5801). Raises LoginFailedError."""
    if not _SASL_NAME.fullmatch(escaped):
        raise malformed(mechanism)
    return escaped.replace("=2C", ",").replace("=3D", "=")


def check_authorization_id(authorization_id: str, name: str) -> None:
    """Raise LoginFailedError if a client asks to act as another user."""
    if authorization_id not in ("", name):
        raise LoginFailedError("Authentication failed: the authorization id must be empty or equal to the user name")


def parse_plain(message: bytes) -> tuple[str, bytes]:
    """Return the user and the password of a PLAIN message (RFC 4616). Raises LoginFailedError."""
    parts = message.split(b"\0", 3)
    if len(parts) != 3 or not parts[1] or not parts[2]:
        raise malformed("PLAIN")
    user = text_of(parts[1], "PLAIN")
    check_authorization_id(text_of(parts[0], "PLAIN"), user)
    return user, parts[2]


def parse_oauthbearer(message: bytes) -> tuple[str, str]:
    """Return the authorization id and the token of an OAUTHBEARER message (RFC 7628). Extensions are ignored.

    Raises LoginFailedError.
    """
    match = _OAUTHBEARER.fullmatch(text_of(message, "OAUTHBEARER"))
    values = [pair[5:] for pair in match[2].split("\x01") if pair.startswith("auth=")] if match else []
    if match is None or len(values) != 1 or values[0][:7].lower() != "bearer ":
        raise malformed("OAUTHBEARER")
    return sasl_name(match[1] or "", "OAUTHBEARER"), values[0][7:].strip(" ")


def parse_basic(credentials: str) -> tuple[str, bytes]:
    """Return the user and the password that follow `Basic ` in a header (RFC 7617). Raises LoginFailedError."""
    try:
        user, _, password = b64decode(credentials, validate=True).partition(b":")
    except ValueError:
        raise malformed("Basic") from None
    if not user or not password:
        raise malformed("Basic")
    return text_of(user, "Basic"), password
