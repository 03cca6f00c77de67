"""Settings that must not appear in logs, errors or descriptions."""

import re

HIDDEN = "[hidden]"
"""The text that replaces a secret in dumps and messages."""
_URL_LOGIN = re.compile(r"://[^/\s]*@")
_URL_QUERY = re.compile(r"(://[^?\s]*\?)\S+")


def without_url_secrets(text: str) -> str:
    """Hide the user, the password and the query of each URL in a text."""
    return _URL_QUERY.sub(rf"\1{HIDDEN}", _URL_LOGIN.sub(f"://{HIDDEN}@", text))


class Secret:
    """Holds a password, token or private key. Only `reveal` returns it; `str` and `repr` do not."""

    __slots__ = ("_text",)

    def __init__(self, text: str = "") -> None:
        self._text = text

    def reveal(self) -> str:
        """Return the secret itself."""
        return self._text

    def __bool__(self) -> bool:
        return bool(self._text)

    def __eq__(self, other: object) -> bool:
        """Compare two settings. This does not take constant time, so it must not check a login."""
        return isinstance(other, Secret) and other._text == self._text

    def __hash__(self) -> int:
        return hash(self._text)

    def __repr__(self) -> str:
        return HIDDEN if self._text else ""
