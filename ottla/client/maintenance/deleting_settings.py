"""Which changes of settings can delete records. The commands, topic files and the console all ask by this rule.

The rule sees only the two values of a setting, not the records: what it spares today, it may delete tomorrow.
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress

from ottla.client.admin import Admin
from ottla.client.errors import NoBrokerError
from ottla.common.wording import human_duration, human_size
from ottla.v1 import admin_pb2 as pb

POLICIES = ("cleanup.policy", "log.cleanup.policy")
LIMITS = (
    "retention.",
    "log.retention.",
    "delete.retention.ms",
    "log.cleaner.delete.retention.ms",
    "min.compaction.lag.ms",
    "log.cleaner.min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "log.cleaner.max.compaction.lag.ms",
    "offsets.retention.minutes",
    "backup.retention.ms",
)
"""How the keys begin for which a lower value deletes more. A local retention only moves records."""
DEFAULTS = "cluster.defaults"
_NEVER = {"ms": 2**63 - 1, "bytes": 2**63 - 1, "minutes": 2**31 - 1}


def deletes_more(key: str, old: str, new: str) -> bool:
    """Return whether a topic's or a broker's setting deletes with a valid new value what the old one keeps."""
    if key in POLICIES:
        return any(way in new.lower() and way not in old for way in ("delete", "compact"))
    if key == DEFAULTS:
        return old != new.strip().lower() == "kafka"
    return key.startswith(LIMITS) and _limit(key, new) < _limit(key, old)


async def deleting_changes(
    admin: Admin, resource: pb.ConfigResource, set_: Mapping[str, str], unset: Sequence[str]
) -> list[str]:
    """Describe those changes that can delete something, as in "retention.ms from 7 d to 1 h". Nothing is changed.

    Raises BrokerError if the cluster would refuse the changes.
    """
    changes = {**dict.fromkeys(unset), **set_}
    if not any(key.startswith((*POLICIES, *LIMITS, DEFAULTS)) for key in changes):
        return []
    await admin.alter_configs(resource, set_=set_, unset=unset, validate_only=True)
    entries = await admin.configs(resource)
    if resource.type == pb.RESOURCE_TYPE_TOPIC:
        layer = pb.CONFIG_SOURCE_TOPIC
    elif resource.name:
        layer = pb.CONFIG_SOURCE_BROKER
    else:
        layer = pb.CONFIG_SOURCE_CLUSTER
        entries += await _entries_of_nodes(admin)
    described = (
        f"{entry.name} from {_in_words(entry.name, entry.value)} to {_in_words(entry.name, new)}"
        for entry in entries
        if entry.name in changes
        if (new := _value_after(entry, layer, changes[entry.name])) is not None
        if deletes_more(entry.name, entry.value, new)
    )
    return list(dict.fromkeys(described))


async def _entries_of_nodes(admin: Admin) -> list[pb.ConfigEntry]:
    """Return the settings of each node that responds. Only a node knows what its file and its environment set."""
    entries = []
    for broker in (await admin.describe_cluster()).brokers:
        if not broker.fenced:
            with suppress(NoBrokerError):
                entries += await admin.configs(
                    pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER, name=str(broker.node_id))
                )
    return entries


def _value_after(entry: pb.ConfigEntry, layer: pb.ConfigSource.ValueType, value: str | None) -> str | None:
    """Return the effective value once a layer has another one, or none. None: no layer has a value."""
    # The sources are numbered in order of precedence.
    values = {synonym.source: synonym.value for synonym in entry.synonyms if synonym.source != layer}
    if value is not None:
        values[layer] = value
    return values[min(values)] if values else None


def _limit(key: str, text: str) -> float:
    number = float(text)
    return math.inf if number < 0 or number >= float(_NEVER[key.rpartition(".")[2]]) else number


def _in_words(key: str, text: str) -> str:
    if not key.startswith(LIMITS):
        return text or '""'
    if (limit := _limit(key, text)) == math.inf:
        return "no limit"
    if key.endswith(".bytes"):
        return human_size(int(limit))
    return human_duration(int(limit) * (60_000 if key.endswith(".minutes") else 1))
