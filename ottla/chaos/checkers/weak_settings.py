"""Names the settings that weaken the guarantees, because a test passes with them unless it has the right fault."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.history import ClientStarted, History, TopicDescribed

LOSSES = ("lost-write", "inconsistent-offsets", "unhandled")
OUTAGES = ("no-failover", "downtime", "availability", "app-pause")
REPEATS = ("duplicate", "nonmonotonic-send")
SCENARIO = "To test this, use the faults of the scenario `{}`."


class _Weakness(NamedTuple):
    setting: str
    risk: str
    advice: str
    """How to test the setting, or to avoid its risk."""
    anomalies: tuple[str, ...]
    """What the setting can cause."""
    faults: tuple[str, ...] = ()
    """A loss needs one of these kinds of faults. Empty for any."""


ACKS = _Weakness(
    "acks=1", "a leader that fails loses acknowledged records", SCENARIO.format("unsafe-acks"), (*LOSSES, *REPEATS)
)
NO_IDEMPOTENCE = _Weakness(
    "no idempotence",
    "a retry can duplicate or reorder records",
    "Only the producers `grpc`, `kafka` and `publish` are checked for duplicates.",
    REPEATS,
)
PAGE_CACHE = _Weakness(
    "flush.policy=os", "a power cut loses acknowledged records", SCENARIO.format("power-loss"), LOSSES, ("power-cut",)
)
UNCLEAN = _Weakness(
    "unclean.leader.election.enable=true",
    "a replica that lacks acknowledged records can become the leader",
    SCENARIO.format("stale-replica"),
    (*LOSSES, *REPEATS),
)
DAMAGE = (
    "lose-data", "flip-bit", "zero-bytes", "truncate-file", "delete-file", "rot", "damage-at-restart",
    "damage-at-outage",
)  # fmt: skip
ONE_IN_SYNC = _Weakness(
    "min.insync.replicas=1",
    "while the followers are behind, damage to the leader's disk loses acknowledged records",
    "No scenario tests this, because disks are damaged only while all replicas are in sync.",
    LOSSES,
    DAMAGE,
)
ONE_REPLICA = _Weakness(
    "one replica",
    "a partition is unavailable while its node is down, and is lost if the disk fails",
    "Use three replicas in production.",
    (*LOSSES, *OUTAGES),
    DAMAGE,
)
NO_SPARE = _Weakness(
    "{0} replicas that must all be in sync", "writes stop when one node fails", SCENARIO.format("failover"), OUTAGES
)


def describe_weak_settings(history: History, anomalies: Collection[Anomaly]) -> list[str]:
    """Return a line for each weak setting that can explain one of these anomalies, or for all if there is none."""
    owners: dict[_Weakness, list[str]] = {}
    for topic in history.of_type(TopicDescribed):
        for weakness in _topic_weaknesses(topic):
            owners.setdefault(weakness, []).append(f"topic {topic.topic}")
    for client in history.of_type(ClientStarted):
        for weakness in _client_weaknesses(client):
            owners.setdefault(weakness, []).append(client.client)
    lines = []
    for weakness, names in owners.items():
        text = f"{weakness.setting} ({', '.join(names)}): {weakness.risk}."
        if not anomalies:
            lines.append(f"Risky setting: {text} {weakness.advice}")
        elif any(_can_explain(weakness, anomaly, history) for anomaly in anomalies):
            lines.append(f"This setting may have caused the failure: {text}")
    return lines


def _can_explain(weakness: _Weakness, anomaly: Anomaly, history: History) -> bool:
    if anomaly.name not in weakness.anomalies:
        return False
    is_loss = anomaly.name in LOSSES
    if history.run.scenario.service and anomaly.name in ("unhandled", "app-pause"):
        # A service has bugs of its own, so only a fault that is known to have this effect counts as evidence. A cluster
        # that loses records for other reasons also loses those of the test's own clients.
        fault = anomaly.fault
        if fault is None or not fault.nodes or fault.fails_sends:
            return False
        return not is_loss or fault.kind in weakness.faults
    return not (is_loss and weakness.faults) or any(fault.kind in weakness.faults for fault in history.faults)


def _topic_weaknesses(topic: TopicDescribed) -> Iterator[_Weakness]:
    in_sync = topic.config.get("min.insync.replicas", "")
    if topic.replicas == 1:
        yield ONE_REPLICA
    elif in_sync == "1":
        yield ONE_IN_SYNC
    elif in_sync.isdecimal() and int(in_sync) >= topic.replicas:
        yield NO_SPARE._replace(setting=NO_SPARE.setting.format(topic.replicas))
    if topic.replicas > 1 and topic.config.get("unclean.leader.election.enable", "").lower() == "true":
        yield UNCLEAN
    if topic.config.get("flush.policy") == "os":
        yield PAGE_CACHE


def _client_weaknesses(client: ClientStarted) -> Iterator[_Weakness]:
    acks = client.settings.get("request.required.acks", client.settings.get("acks"))
    if client.client.endswith("acks-1") or acks in ("0", "1"):
        yield ACKS._replace(setting=f"acks={0 if acks == '0' else 1}")
    if not client.idempotent or client.settings.get("enable.idempotence") == "false":
        yield NO_IDEMPOTENCE
