"""Reads and writes scenarios as TOML."""

import json
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from ottla.chaos.errors import ChaosError
from ottla.chaos.scenario import ChaosScenario
from ottla.common.text_files import TextFileError, parse_toml, read_text

BUILT_IN = {path.stem: path for path in sorted(Path(__file__).with_name("scenarios").glob("*.toml"))}


def load_scenario(name: str, **overrides: object) -> ChaosScenario:
    """Read a built-in scenario or a file. Overrides other than None replace top-level values. Raises ChaosError."""
    path = BUILT_IN.get(name, Path(name))
    if not path.is_file():
        # PowerShell completes a name to .\orders.toml, also for a command that runs in a container.
        path = Path(name.replace("\\", "/"))
    if not path.is_file():
        raise ChaosError(
            f"there is no scenario {name!r}: give the path of a TOML file, or one of {', '.join(BUILT_IN)}"
        )
    try:
        text = read_text(path)
    except TextFileError as error:
        raise ChaosError(str(error)) from None
    return parse_scenario(text, path.stem, **overrides)


def parse_scenario(text: str, name: str = "scenario", /, **overrides: object) -> ChaosScenario:
    """Parse the text of a scenario file. No seed gets a feature that would change an override. Raises ChaosError."""
    given = {key: value for key, value in overrides.items() if value is not None}
    try:
        scenario = msgspec.convert({"name": name} | parse_toml(text) | given, ChaosScenario)
        # A mistake in a rare feature must not wait for its seed.
        scenario.with_features(*(feature.name for feature in scenario.features))
    except (ValueError, msgspec.ValidationError) as error:
        raise ChaosError(
            f"the scenario {name} is invalid: {error}; docs/reference/scenarios.md lists all keys"
        ) from None
    features = (
        replace(feature, chance=0) if given.keys() & feature.adds.keys() else feature for feature in scenario.features
    )
    return replace(scenario, features=tuple(features))


def scenario_text(scenario: ChaosScenario) -> str:
    """Return the text that `parse_scenario` turns into this scenario."""
    values = msgspec.to_builtins(scenario)
    names = "workload", "app", "transactions", "shares", "storage", "simulator", "guarantees"
    tables = [(f"[{name}]", values.pop(name)) for name in names if values[name]]
    tables += [(f"[[{name}]]", table) for name in ("faults", "features") for table in values.pop(name)]
    values["chosen_features"] = values["chosen_features"] or None
    return "\n".join([_lines(values), *(f"{heading}\n{_lines(table)}" for heading, table in tables)])


def _lines(table: dict[str, Any]) -> str:
    # With this separator, JSON's values are valid TOML.
    return "".join(
        f"{key} = {json.dumps(value, separators=(', ', ' = '), ensure_ascii=False)}\n"
        for key, value in table.items()
        if value not in (None, {}, "")
    )
