"""Translates Kafka's other names for a node's settings."""

from collections.abc import Mapping
from typing import Any

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.sources import GivenSetting
from ottla.kraft.metadata.kafka_settings import OTHER_SPELLINGS

_PRECEDENCE = ("log.dirs", "node.id", "log.retention.ms", "log.retention.minutes", "log.roll.ms")
"""Of two spellings of a key, Kafka uses the one that comes first here, whatever their sources are."""
_UNIT_MS = {"hours": 3_600_000, "minutes": 60_000}


def resolve_spellings(settings: Mapping[str, GivenSetting]) -> tuple[dict[str, GivenSetting], list[str]]:
    """Return the settings by Ottla's keys, and a warning for each one that another spelling overrides."""
    resolved: dict[str, GivenSetting] = {}
    warnings = []
    for spelling in dict.fromkeys([*(key for key in _PRECEDENCE if key in settings), *settings]):
        setting = settings[spelling]
        winner = resolved.setdefault(OTHER_SPELLINGS.get(spelling, spelling), setting)
        if winner is not setting and winner.value != setting.value:
            warnings.append(f"{setting} has no effect, because {winner} takes precedence")
    return resolved, warnings


def converted_value(setting: GivenSetting) -> Any:
    """Return the value in the unit of Ottla's key. Raises ConfigurationError."""
    if setting.key not in OTHER_SPELLINGS:
        return setting.value
    text = str(setting.value).strip()
    if setting.key == "log.dirs" and ("," in text or not text):
        raise ConfigurationError(f"{setting} is {text!r}: name one folder; combine several disks with RAID or LVM")
    unit = setting.key.rpartition(".")[2]
    if unit not in _UNIT_MS:
        return setting.value
    try:
        # Any negative retention means forever.
        return max(int(text) * _UNIT_MS[unit], -1)
    except ValueError:
        raise ConfigurationError(f"{setting} is {text!r}: must be a whole number of {unit}") from None
