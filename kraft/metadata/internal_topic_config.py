"""The settings without which nodes could not write or read back their internal topics."""

from collections.abc import Mapping

from ottla.kraft.metadata.config_definitions import TOPIC_KEYS
from ottla.kraft.metadata.config_engine import INT64_MAX
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC, DELAYS_TOPIC, OFFSETS_TOPIC
from ottla.storage.log_config import MAX_MESSAGE_BYTES

SIZE_KEY = "max.message.bytes"
_DEFAULT_SIZE = TOPIC_KEYS[SIZE_KEY].default_text
_UNCHANGED_BATCHES = {
    "compression.type": "producer",
    "message.timestamp.type": "CreateTime",
    "message.timestamp.after.max.ms": str(INT64_MAX),
    "message.timestamp.before.max.ms": str(INT64_MAX),
}
REQUIRED_SETTINGS: Mapping[str, Mapping[str, str]] = {
    OFFSETS_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "compact", SIZE_KEY: _DEFAULT_SIZE},
    DELAYS_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "compact", SIZE_KEY: str(MAX_MESSAGE_BYTES)},
    AUDIT_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "delete", SIZE_KEY: _DEFAULT_SIZE},
}
"""The values by topic. They override the topic's own values and the brokers' defaults. The size is a minimum."""


def is_sufficient(topic: str, key: str, value: str) -> bool:
    """Whether a topic works with this normalised value."""
    required = REQUIRED_SETTINGS.get(topic, {}).get(key)
    return required in (None, value) or (key == SIZE_KEY and int(value) >= int(REQUIRED_SETTINGS[topic][key]))


def check_sufficient(topic: str, key: str, value: str) -> None:
    """Raise InvalidConfigError if the value would make an internal topic unusable."""
    if not is_sufficient(topic, key, value):
        required = f"{'at least ' if key == SIZE_KEY else ''}{REQUIRED_SETTINGS[topic][key]}"
        raise InvalidConfigError(f"{key}={value!r}: the internal topic {topic} works only with {required}")
