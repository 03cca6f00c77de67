"""Recommends commands after nodes were added or upgraded. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ottla.common.wording import counted

REPLICATED_HOSTS_MIN = 3
"""With this many hosts, topics can have three replicas, and one host may fail."""


def growth_advice(alive: int, configs: Mapping[str, str], replicas: Iterable[int]) -> list[str]:
    """Return recommendations, each with its command; none if nothing is to be done.

    alive: the number of hosts with a live broker. configs: the settings for all brokers. replicas: the replica count
    of each partition.
    """
    factor = int(configs["default.replication.factor"])
    advice = []
    if factor == 1 and alive >= REPLICATED_HOSTS_MIN:
        factor = REPLICATED_HOSTS_MIN
        advice.append(
            f"New topics get only one replica: `ottla cluster configs --set "
            f"default.replication.factor={REPLICATED_HOSTS_MIN} --set min.insync.replicas=2`"
        )
    fewer = sum(count < factor for count in replicas)
    if fewer and alive >= factor:
        advice.append(
            f"Partitions with fewer than {factor} replicas: {fewer}. Run `ottla topics reassign --replication-factor "
            f"{factor} --wait` to add the missing replicas."
        )
    return advice


def host_advice(brokers: int, hosts: int, configs: Mapping[str, str]) -> list[str]:
    """Report a default replication factor for which there are enough brokers, but too few hosts."""
    factor = int(configs["default.replication.factor"])
    if not hosts < factor <= brokers:
        return []
    return [
        (
            f"New topics cannot get {factor} replicas (default.replication.factor): that needs {factor} hosts, but the "
            f"cluster has {hosts}."
        )
    ]


def level_advice(level: int, supported: Iterable[int]) -> list[str]:
    """Recommend a higher metadata level if all brokers support it. supported: the highest level of each broker."""
    possible = min(supported, default=0)
    if possible <= level:
        return []
    return [
        (
            f"All nodes support metadata level {possible}. `ottla cluster raise-level {possible}` raises it for good: "
            "releases without that level can then no longer run this cluster."
        )
    ]


def retention_advice(configs: Mapping[str, str], topics: Sequence[Any]) -> list[str]:
    """Name the topics that delete records despite Ottla's defaults, and without a retention of their own."""
    own_keys = {"retention.ms", "retention.bytes"}
    names = [each.name for each in topics if each.has_retention and not (each.internal or own_keys & {*each.configs})]
    if configs.get("cluster.defaults") != "ottla" or not names:
        return []
    return [
        (
            f"{counted(len(names), 'topic inherits', 'topics inherit')} a retention from a log.retention setting of "
            f"the cluster or of a node, for example {names[0]}. Remove that setting to keep their records."
        )
    ]
