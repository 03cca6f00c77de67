"""Decides whether the `KAFKA_*` variables of Kafka's Docker images configure a node. Pure."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from ottla.cluster.settings.listener_overrides import split_override
from ottla.cluster.settings.sources import ENVIRONMENT, GivenSetting, environment_name, from_environment
from ottla.kraft.metadata.kafka_settings import OTHER_SPELLINGS, is_ignored, refusal_reason

DEFAULT_LOG_DIR = "ottla-data"
_IMAGE_SETTINGS = (
    ("/etc/ottla/node.toml", "HTTP://0.0.0.0:8080,GRPC://0.0.0.0:9090,KAFKA://0.0.0.0:9092,PEER://0.0.0.0:9190"),
    (ENVIRONMENT, "/var/lib/ottla"),
)
"""The origins and values of `listeners` and `log.dir` in Ottla's image. The user has not chosen them."""
_IDENTITY_KEYS = frozenset({"node.id", "controller.quorum.voters", "listeners"})


class CombinedSettings(NamedTuple):
    """The settings that count, in rising precedence, and warnings about the variables that do not."""

    settings: Sequence[GivenSetting]
    warnings: list[str]
    uses_kafka_variables: bool = False


def with_kafka_variables(
    own: Sequence[GivenSetting],
    environment: Mapping[str, str],
    keys: Collection[str],
    is_translated: Callable[[str], bool | None],
) -> CombinedSettings:
    """Add the `KAFKA_*` variables to Ottla's own settings, if they describe a node and those do not.

    `keys` has all keys that Ottla supports, ignores or refuses by name. `is_translated` tells whether the data in a
    folder was created with translated settings, and returns None if there is no data.
    """
    variables = [
        # Bitnami's image has the prefix KAFKA_CFG_.
        variable._replace(key=variable.key.removeprefix("cfg."))
        for variable in from_environment(environment, keys, "KAFKA_")
    ]
    chosen = [setting for setting in own if not _is_from_image(setting)]
    chosen_keys = set(map(_ottla_key, chosen))
    unused = [_without_effect(variable, keys) for variable in variables]
    sets_roles = any(variable.key == "process.roles" and variable.value for variable in variables)
    if not sets_roles or chosen_keys & _IDENTITY_KEYS:
        return CombinedSettings(own, unused)
    values = {setting.key: str(setting.value) for setting in own}
    log_dir = values.get("log.dirs", values.get("log.dir", DEFAULT_LOG_DIR))
    if is_translated(log_dir) is False:
        # With the variables, the node would leave this data behind, or take another identity.
        warning = (
            f"the KAFKA_* variables have no effect, because the data in {log_dir} was created without them: the node "
            "starts as before. To use them, start with an empty folder or a new volume there"
        )
        return CombinedSettings(own, [warning])
    used = [variable for variable in variables if _is_setting(variable, keys)]
    defaults = [setting for setting in own if setting.key == "log.dir" and _is_from_image(setting)]
    if "log.dir" in map(_ottla_key, [*used, *chosen]):
        defaults = []
    return CombinedSettings(
        [*defaults, *(variable for variable in used if _ottla_key(variable) not in chosen_keys), *chosen],
        [
            f"{variable} has no effect: it is not a setting of Kafka's brokers"
            for variable in variables
            if variable not in used
        ],
        uses_kafka_variables=True,
    )


def _is_from_image(setting: GivenSetting) -> bool:
    return setting.key in ("listeners", "log.dir") and (setting.origin, setting.value) in _IMAGE_SETTINGS


def _ottla_key(setting: GivenSetting) -> str:
    return OTHER_SPELLINGS.get(setting.key, setting.key)


def _is_setting(variable: GivenSetting, keys: Collection[str]) -> bool:
    """Kafka's images also have variables for their scripts and the JVM. Ottla's `cluster.id` has another meaning."""
    key = split_override(variable.key)[1]
    return key != "cluster.id" and (key in keys or is_ignored(key, variable.value) or bool(refusal_reason(key)))


def _without_effect(variable: GivenSetting, keys: Collection[str]) -> str:
    key = split_override(variable.key)[1]
    if is_ignored(key, variable.value):
        advice = "the setting has no meaning in Ottla"
    elif key in keys or refusal_reason(key):
        advice = refusal_reason(key) or f"Ottla reads {environment_name(variable.key)}"
    else:
        advice = "Ottla has no such setting"
    return f"{variable} has no effect: {advice}"
