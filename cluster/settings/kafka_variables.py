"""Combines Ottla's own settings with what a container of Kafka's images was given: variables and volumes.

A new node either does what Kafka's configuration means, or refuses to start. A node that has data keeps its folder, its
identity and its settings, and warns.
"""

from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from typing import NamedTuple

from ottla.cluster.settings.data_directory import (
    IMAGE_VOLUME,
    DataDirectory,
    NodeFiles,
    choose_data_directory,
    refuse_unused_volume,
)
from ottla.cluster.settings.kafka_spellings import converted_value, resolve_spellings
from ottla.cluster.settings.kafka_translation import TRANSLATED_KEYS
from ottla.cluster.settings.listener_overrides import split_override
from ottla.cluster.settings.sources import ENVIRONMENT, GivenSetting, environment_name, from_environment
from ottla.kraft.metadata.kafka_settings import OTHER_SPELLINGS, is_ignored, refusal_reason

DEFAULT_LOG_DIR = "ottla-data"
_IMAGE_SETTINGS = (
    ("/etc/ottla/node.toml", "HTTP://0.0.0.0:8080,GRPC://0.0.0.0:9090,KAFKA://0.0.0.0:9092,PEER://0.0.0.0:9190"),
    (ENVIRONMENT, IMAGE_VOLUME),
)
"""The origins and values of `listeners` and `log.dir` in Ottla's image. The user has not chosen them."""
_IDENTITY_KEYS = frozenset({"node.id", "controller.quorum.voters", "listeners"})
_BROKER_ONLY_KEYS = frozenset({"process.roles", "listeners", "advertised.listeners"})
"""Unless a node has the image's addresses, the variables count only with one of these. Others may be a client's."""
_ADVERTISE = "KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://HOST:PORT"
_SCRIPT_VARIABLES = {
    "HOSTNAME_COMMAND": _ADVERTISE,
    "PORT_COMMAND": _ADVERTISE,
    "ADVERTISED_HOST": _ADVERTISE,
    "ADVERTISED_HOST_NAME": _ADVERTISE,
    "ADVERTISED_LISTENERS": _ADVERTISE,
    "ADV_HOST": _ADVERTISE,
    "BROKER_ID": "KAFKA_BROKER_ID: NUMBER",
    "BROKER_ID_COMMAND": "KAFKA_BROKER_ID: NUMBER",
    "ZOOKEEPER_CONNECT": "KAFKA_ZOOKEEPER_CONNECT: HOST:PORT",
}
"""The start scripts of some images derive a broker's address or id from these variables. Each has its replacement."""
_CONFIG_FOLDERS = (
    "/etc/kafka",
    "/mnt/shared/config",
    "/opt/kafka/config",
    "/bitnami/kafka/config",
    "/opt/bitnami/kafka/config",
)


class CombinedSettings(NamedTuple):
    """The settings that count, in rising precedence, and warnings about those that do not."""

    settings: Sequence[GivenSetting]
    log_dir: str
    warnings: list[str]
    unsupported: list[str]
    """The reasons for which a new node does not start. A node that has data only warns of them."""
    uses_kafka_variables: bool


def with_kafka_variables(
    own: Sequence[GivenSetting], environment: Mapping[str, str], keys: Collection[str], files: NodeFiles
) -> CombinedSettings:
    """Add the `KAFKA_*` variables to Ottla's own settings unless those describe a node, and choose the data directory.

    `keys` has all keys that Ottla supports, ignores or refuses by name. Raises ConfigurationError.
    """
    variables = [
        # Bitnami's image has the prefix KAFKA_CFG_.
        variable._replace(key=variable.key.removeprefix("cfg."))
        for variable in from_environment(environment, keys, "KAFKA_")
    ]
    chosen = [setting for setting in own if not _is_from_image(setting)]
    chosen_keys = set(map(_ottla_key, chosen))
    has_identity = bool(chosen_keys & _IDENTITY_KEYS)
    has_image_addresses = files.is_image and "advertised.listeners" not in chosen_keys
    describes_broker = has_image_addresses or any(
        variable.key in _BROKER_ONLY_KEYS and variable.value for variable in variables
    )
    usable = [
        variable for variable in variables if describes_broker and not has_identity and _is_setting(variable, keys)
    ]
    used = [variable for variable in usable if _ottla_key(variable) not in chosen_keys]

    own_dir, kafka_dir = _log_dir(own), _log_dir(used)
    default = str(own_dir.value) if own_dir else DEFAULT_LOG_DIR
    directory = DataDirectory(default) if "log.dir" in chosen_keys else choose_data_directory(files, default, kafka_dir)
    if own_dir and own_dir.name == "log.dirs" and files.is_image and files.is_translated(default) is None:
        refuse_unused_volume(files, own_dir)
    warnings = list(directory.warnings)
    read_files = {setting.origin for setting in own}
    is_unconfigured = files.is_image and not has_identity
    unsupported = list(_unread_configuration(environment, files, read_files)) if is_unconfigured else []
    if not usable:
        warnings += [_without_effect(variable, keys) for variable in variables]
    elif directory.path == default and files.is_translated(default) is False:
        # With the variables, the node would take another identity.
        warnings.append(
            f"the KAFKA_* variables have no effect, because the data in {default} was created without them: the node "
            "starts as before. To use them, move the data or start empty "
            "(docs/kafka/brokers.md#when-the-variables-count)"
        )
    else:
        warnings += [
            f"{variable} has no effect: it is not a setting of Kafka's brokers"
            for variable in variables
            if variable not in usable
        ]
        return CombinedSettings([*used, *chosen], directory.path, warnings, unsupported, uses_kafka_variables=True)
    return CombinedSettings(own, directory.path, warnings, unsupported, uses_kafka_variables=False)


def _log_dir(settings: Sequence[GivenSetting]) -> GivenSetting | None:
    setting = resolve_spellings({setting.key: setting for setting in settings})[0].get("log.dir")
    return setting and setting._replace(value=converted_value(setting))


def _unread_configuration(
    environment: Mapping[str, str], files: NodeFiles, read_files: Container[str]
) -> Iterator[str]:
    for name, replacement in _SCRIPT_VARIABLES.items():
        replacing = environment.get(replacement.partition(":")[0], "")
        if environment.get(name) and (not replacing or name in replacing):
            yield f"Ottla does not read the variable {name}: replace it with `{replacement}`"
    mounted = files.mount_points()
    paths = [path for path in mounted if path.endswith("/server.properties")]
    for folder in (*_CONFIG_FOLDERS, *mounted):
        paths += [f"{folder}/server.properties", f"{folder}/kraft/server.properties"]
    for file in dict.fromkeys(paths):
        if files.exists(file) and file not in read_files:
            yield (
                f"Ottla does not read {file} by itself: remove that file from the container, or add "
                f"`command: server --config {file} --set allow.insecure.listeners=true`"
            )


def is_set_by_image(key: str, given: Sequence[GivenSetting]) -> bool:
    """Return whether only the image's own file sets a key. That file is recognised by its path and its listeners."""
    image_files = {setting.origin for setting in given if setting.key == "listeners" and _is_from_image(setting)}
    origins = {setting.origin for setting in given if setting.key == key}
    return bool(origins) and origins <= image_files


def _is_from_image(setting: GivenSetting) -> bool:
    return setting.key in ("listeners", "log.dir") and (setting.origin, setting.value) in _IMAGE_SETTINGS


def _ottla_key(setting: GivenSetting) -> str:
    return OTHER_SPELLINGS.get(setting.key, setting.key)


def _is_setting(variable: GivenSetting, keys: Collection[str]) -> bool:
    """Kafka's images also have variables for their scripts and the JVM. Ottla's `cluster.id` has another meaning."""
    key = split_override(variable.key)[1]
    is_known = key in keys or key in TRANSLATED_KEYS or is_ignored(key, variable.value) or bool(refusal_reason(key))
    return is_known and key != "cluster.id"


def _without_effect(variable: GivenSetting, keys: Collection[str]) -> str:
    key = split_override(variable.key)[1]
    if is_ignored(key, variable.value):
        advice = "the setting has no meaning in Ottla"
    elif key in keys or refusal_reason(key):
        advice = refusal_reason(key) or f"Ottla reads {environment_name(variable.key)}"
    else:
        advice = "Ottla has no such setting"
    return f"{variable} has no effect: {advice}"
