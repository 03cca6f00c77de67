"""Reads the sources of a node's settings: a file, the environment and `--set`. It does not check keys or values."""

import os
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.listener_overrides import PREFIX, override_in_environment
from ottla.common.properties import read_properties
from ottla.common.text_files import TextFileError, parse_toml, read_text

ENVIRONMENT_PREFIX = "OTTLA_"
ENVIRONMENT = "the environment"
_NOT_SETTINGS = re.compile(
    # Our clients and commands, our compose files, our tests.
    r"OTTLA_(BOOTSTRAP|CLIENT_CONFIG|DEBUG|LOCAL_DIR|CLIENTS|HOST|KAFKA_PORT|TEST_\w+)"
)
_SERVICE_LINK = re.compile(
    r"OTTLA_PORT=.*|\w+_PORT=(tcp|udp|sctp)://.*"
    r"|\w+_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)=.*"
)
"""Matches NAME=value of the variables that Kubernetes derives from the names of services."""


class SettingsNotAcceptedError(ConfigurationError):
    """Lists the problems of the settings. It reaches only the operator, so no problem is left out."""

    def __str__(self) -> str:
        """Return one line for each argument."""
        if len(self.args) == 1:
            return str(self.args[0])
        return "\n  ".join([f"{len(self.args)} settings are not accepted:", *self.args])


class GivenSetting(NamedTuple):
    """One setting as the operator wrote it."""

    key: str
    value: Any
    name: str
    """The key, or the name of the variable, for messages."""
    origin: str

    def __repr__(self) -> str:
        """Say where the setting is. The value may be a secret."""
        return f"{self.name} in {self.origin}"


def from_file(file: Path) -> list[GivenSetting]:
    """Read a TOML file, or Java properties if the name ends with `.properties`. Raises ConfigurationError."""
    if not os.path.lexists(file):
        raise ConfigurationError(f"{file} does not exist; `ottla local init` writes one")
    try:
        table = read_properties(file) if file.suffix == ".properties" else parse_toml(read_text(file))
    except TextFileError as error:
        raise ConfigurationError(str(error)) from None
    except ValueError as error:
        raise ConfigurationError(
            f"{file} cannot be read as TOML: {error}; the name of a file in Kafka's format must end with .properties"
        ) from None
    # A long word may be a line of a private key, after a line that lacks its backslash.
    return [
        GivenSetting(key, value, key if "." in key or len(key) < 32 else f"{key[:8]}...", str(file))
        for key, value in _flatten("", table)
    ]


def _flatten(prefix: str, table: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _flatten(f"{prefix}{key}.", value)
        else:
            yield f"{prefix}{key}", value


def from_environment(
    environment: Mapping[str, str], known: Collection[str], prefix: str = ENVIRONMENT_PREFIX
) -> Iterator[GivenSetting]:
    """Read OTTLA_NODE_ID as node.id and so on. Variables that belong to other programs are left out."""
    for name, value in sorted(environment.items()):
        if name.startswith(prefix) and not (_NOT_SETTINGS.fullmatch(name) or _SERVICE_LINK.match(f"{name}={value}")):
            key = name.removeprefix(prefix).lower().replace("_", ".")
            key = override_in_environment(key, known) if key.startswith(PREFIX) else key
            yield GivenSetting(key, value, name, ENVIRONMENT)


def environment_name(key: str) -> str:
    """Return the variable that sets a key."""
    return ENVIRONMENT_PREFIX + key.upper().replace(".", "_")


def from_assignments(assignments: Iterable[str], origin: str) -> Iterator[GivenSetting]:
    """Read `key=value` arguments. Raises ConfigurationError."""
    for assignment in assignments:
        key, equals, value = assignment.partition("=")
        if not equals:
            # The rest may be a secret.
            raise ConfigurationError(f"--set {re.split(r'[^A-Za-z0-9_.]', assignment)[0]}: expected key=value")
        yield GivenSetting(key.strip(), value.strip(), key.strip(), origin)
