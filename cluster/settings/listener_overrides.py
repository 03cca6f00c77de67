"""The names of settings for one listener: `listener.name.<name in lower case>.<key>`, as in Kafka."""

from collections.abc import Iterable

from ottla.certificates.pem_sources import CHAIN_SOURCES, KEY_SOURCES, TRUST_SOURCES

PREFIX = "listener.name."
LISTENER_KEYS = ("ssl.", "sasl.", "max.connection", "connections.max.", "connection.failed.")
"""A listener can override the settings of a node that begin with one of these."""
_ALTERNATIVES = (frozenset({*KEY_SOURCES, *CHAIN_SOURCES}), frozenset(TRUST_SOURCES))


def split_override(key: str) -> tuple[str, str]:
    """Return the listener's name and the plain key. The name is empty if the key has no prefix."""
    if not key.startswith(PREFIX):
        return "", key
    name, _, plain = key.removeprefix(PREFIX).partition(".")
    return (name.lower(), plain) if name and plain else ("", key)


def override_in_environment(key: str, known: Iterable[str]) -> str:
    """Return the key of an override whose underscores have all become dots, also those in the listener's name."""
    rest = key.removeprefix(PREFIX)
    endings = [
        known_key for known_key in known if known_key.startswith(LISTENER_KEYS) and rest.endswith(f".{known_key}")
    ]
    if not endings:
        return key
    plain = max(endings, key=len)
    # Kafka's images write an underscore as two.
    name = rest.removesuffix(f".{plain}").replace("..", ".").replace(".", "_")
    return f"{PREFIX}{name}.{plain}"


def replaced_by(overrides: Iterable[str]) -> set[str]:
    """Return the keys that a listener with these overrides does not inherit: its own file replaces an inline value."""
    own = set(overrides)
    return {key for keys in _ALTERNATIVES if keys & own for key in keys}
