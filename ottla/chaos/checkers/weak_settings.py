"""Names the settings of a test's topics and clients that weaken the guarantees, such as acks=1.

A test passes in spite of such a setting unless it has just the right fault, so the report of a passed test warns of all
of them. The report of a failed test names only those that can explain one of its anomalies.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.history import ClientStarted, History, TopicDescribed

# The names of anomalies, by the kind of harm.
LOSSES = ("lost-write", "inconsistent-offsets", "unhandled")
OUTAGES = ("no-failover", "downtime", "availability", "app-pause")
REPEATS = ("duplicate", "nonmonotonic-send")
SERVICE_ANOMALIES = ("unhandled", "app-pause")
"""A bug in the user's service can cause these, too."""
DISK_DAMAGE = (
    "lose-data", "flip-bit", "zero-bytes", "truncate-file", "delete-file", "rot", "damage-at-restart",
    "damage-at-outage",
)  # fmt: skip
"""The kinds of faults that damage a disk."""
SCENARIO = "To test this, use the faults of the scenario `{}`."


class _Weakness(NamedTuple):
    setting: str
    risk: str
    advice: str
    """How to test the setting, or to avoid its risk."""
    anomalies: tuple[str, ...]
    """What the setting can cause."""
    loss_faults: tuple[str, ...] = ()
    """The setting loses records only with a fault of one of these kinds. Empty if it needs no particular one."""


ACKS = _Weakness(
    setting="acks=1",
    risk="a leader that fails loses acknowledged records",
    advice=SCENARIO.format("unsafe-acks"),
    anomalies=(*LOSSES, *REPEATS),
)
NO_IDEMPOTENCE = _Weakness(
    setting="no idempotence",
    risk="a retry can duplicate or reorder records",
    advice="Only the producers `grpc`, `kafka` and `publish` are checked for duplicates.",
    anomalies=REPEATS,
)
PAGE_CACHE = _Weakness(
    setting="flush.policy=os",
    risk="a power cut loses acknowledged records",
    advice=SCENARIO.format("power-loss"),
    anomalies=LOSSES,
    loss_faults=("power-cut",),
)
UNCLEAN = _Weakness(
    setting="unclean.leader.election.enable=true",
    risk="a replica that lacks acknowledged records can become the leader",
    advice=SCENARIO.format("stale-replica"),
    anomalies=(*LOSSES, *REPEATS),
)
ONE_IN_SYNC = _Weakness(
    setting="min.insync.replicas=1",
    risk="while the followers are behind, damage to the leader's disk loses acknowledged records",
    advice="No scenario tests this, because disks are damaged only while all replicas are in sync.",
    anomalies=LOSSES,
    loss_faults=DISK_DAMAGE,
)
ONE_REPLICA = _Weakness(
    setting="one replica",
    risk="a partition is unavailable while its node is down, and is lost if the disk fails",
    advice="Use three replicas in production.",
    anomalies=(*LOSSES, *OUTAGES),
    loss_faults=DISK_DAMAGE,
)
NO_SPARE = _Weakness(
    setting="{0} replicas that must all be in sync",
    risk="writes stop when one node fails",
    advice=SCENARIO.format("failover"),
    anomalies=OUTAGES,
)


def describe_weak_settings(history: History, anomalies: Collection[Anomaly]) -> list[str]:
    """Return a line of the report for each weak setting that can explain one of these anomalies.

    Without anomalies, every weak setting gets a line, which warns of it.
    """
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
    if history.run.scenario.service and anomaly.name in SERVICE_ANOMALIES:
        return _can_explain_in_service(weakness, anomaly)
    if anomaly.name in LOSSES and weakness.loss_faults:
        return any(fault.kind in weakness.loss_faults for fault in history.faults)
    return True


def _can_explain_in_service(weakness: _Weakness, anomaly: Anomaly) -> bool:
    """A service has bugs of its own, so blame a setting only if the anomaly's fault is known to have this effect.

    That hides no loss: a cluster that loses records for other reasons also loses those of the test's own clients.
    """
    fault = anomaly.fault
    if fault is None or not fault.nodes or fault.fails_sends:
        return False
    if anomaly.name in LOSSES:
        return fault.kind in weakness.loss_faults
    return True


def _topic_weaknesses(topic: TopicDescribed) -> Iterator[_Weakness]:
    min_in_sync = topic.config.get("min.insync.replicas", "")
    if topic.replicas == 1:
        yield ONE_REPLICA
    elif min_in_sync == "1":
        yield ONE_IN_SYNC
    elif min_in_sync.isdecimal() and int(min_in_sync) >= topic.replicas:
        yield NO_SPARE._replace(setting=NO_SPARE.setting.format(topic.replicas))
    if topic.replicas > 1 and topic.config.get("unclean.leader.election.enable", "").lower() == "true":
        yield UNCLEAN
    if topic.config.get("flush.policy") == "os":
        yield PAGE_CACHE


def _client_weaknesses(client: ClientStarted) -> Iterator[_Weakness]:
    acks = client.settings.get("request.required.acks", client.settings.get("acks"))
    if acks == "0":
        yield ACKS._replace(setting="acks=0")
    elif acks == "1" or client.client.endswith("acks-1"):
        yield ACKS
    if not client.idempotent or client.settings.get("enable.idempotence") == "false":
        yield NO_IDEMPOTENCE
