"""Turns a cluster of Ottla or Kafka into a topic file, with notes on all that the file lacks. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from ottla.errors import OttlaError
from ottla.kraft.metadata import client_quotas
from ottla.kraft.metadata.acls import WILDCARD, Acl, AclFields, Permission, ResourceKind
from ottla.kraft.metadata.config_definitions import THROTTLED_REPLICAS_KEYS, TOPIC_KEYS
from ottla.kraft.metadata.configs import normalised
from ottla.kraft.metadata.effective_config import SIZE_KEY, topic_resource
from ottla.kraft.metadata.records import QuotaEntity
from ottla.topic_files.model import (
    MIN_ISR,
    PARTITIONS,
    REPLICAS,
    ClusterSnapshot,
    DescribedTopic,
    TopicFile,
    TopicFileError,
    effective_acl,
)

RECORD_KEYS = frozenset(
    {
        "cleanup.policy",
        "delete.retention.ms",
        "max.compaction.lag.ms",
        "max.message.bytes",
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
        "message.timestamp.type",
        "min.compaction.lag.ms",
        "retention.bytes",
        "retention.ms",
        "segment.bytes",
        "segment.ms",
    }
)
"""The settings that decide which records exist. A file has them even if they come from the brokers' defaults."""
USUAL_MIN_ISR = 2
"""The default of a cluster with three or more nodes."""
_WEAKER_VALUES = {"flush.policy": "os", "unclean.leader.election.enable": "true"}
_ANY_TOPIC = "any-other-topic"


def export(cluster: ClusterSnapshot) -> tuple[TopicFile, list[str]]:
    """Return a cluster's file, and the notes for its comments. Raises TopicFileError if a DENY cannot be expressed."""
    topics_by_note: dict[str, list[str]] = defaultdict(list)
    topics = {}
    for name, topic in sorted(cluster.topics.items()):
        topics[name], topic_notes = _topic_values(name, topic)
        for note in topic_notes:
            topics_by_note[note].append(name)
    notes = list(cluster.notes)
    if cluster.hidden_topics:
        notes.append("TOPICS MAY BE MISSING: this login may not describe all topics. Export as a super user.")
    for note, names in sorted(topics_by_note.items()):
        notes.append(f"{note} Topics: {'all' if len(names) == len(topics) else ', '.join(names)}.")
    file = TopicFile(topics, _acls(cluster.acls or (), notes), _quotas(cluster, notes))
    if cluster.users:
        users = ", ".join(sorted(cluster.users))
        notes.append(f"Passwords cannot be read. Create these users with `ottla users create NAME`: {users}.")
    return file, notes


def names_to_probe(cluster: ClusterSnapshot) -> list[str]:
    """Return topic names that show whether the login may describe all topics.

    Brokers omit the others from their lists without an error, but refuse a request that names one, even if it does
    not exist. The answer can differ only between the patterns of the ACLs.
    """
    names = {acl.name or WILDCARD for acl in cluster.acls or () if acl.kind == ResourceKind.TOPIC}
    return [] if cluster.acls is None else sorted((names | {_ANY_TOPIC}) - {WILDCARD} - cluster.topics.keys())


def _topic_values(name: str, topic: DescribedTopic) -> tuple[dict[str, str], list[str]]:
    values = {PARTITIONS: str(topic.partitions), REPLICAS: str(topic.replicas)}
    notes = [f"The default {setting} is weaker than Ottla's, and is left out." for setting in _weaker_defaults(topic)]
    inherited = {key: value for key, value in topic.inherited.items() if _is_worth_keeping(key, value)}
    for key, value in sorted({**inherited, **topic.own}.items()):
        if key in THROTTLED_REPLICAS_KEYS:
            notes.append(f"{key} is left out, because it belongs to a reassignment.")
            continue
        try:
            values |= normalised(topic_resource(name), {key: value})
        except OttlaError as error:
            reason = str(error).partition("; ")[0]
            if key in RECORD_KEYS:
                # The default in its place could delete records, so `ottla apply` stops at this line.
                values[key] = value
                notes.append(f"CHANGE THIS SETTING, because Ottla would refuse it: {reason}.")
            else:
                notes.append(f"{key}={value} is left out, because Ottla would refuse it: {reason}.")
        if key == SIZE_KEY and TOPIC_KEYS[key].lowering(value):
            notes.append(
                f"{key}={value} is above Ottla's limit: longer batches than {TOPIC_KEYS[key].maximum} are refused."
            )
    return values, notes


def _is_worth_keeping(key: str, inherited: str) -> bool:
    if key == MIN_ISR:
        return int(inherited) > USUAL_MIN_ISR
    # The target's default retention may be Ottla's or Kafka's.
    return key == "retention.ms" or (key in RECORD_KEYS and inherited != TOPIC_KEYS[key].default_text)


def _weaker_defaults(topic: DescribedTopic) -> Iterator[str]:
    yield from (f"{key}={value}" for key, value in _WEAKER_VALUES.items() if topic.inherited.get(key) == value)
    if int(topic.inherited.get(MIN_ISR, USUAL_MIN_ISR)) < min(USUAL_MIN_ISR, topic.replicas):
        yield f"{MIN_ISR}={topic.inherited[MIN_ISR]}"


def _acls(described: Sequence[AclFields], notes: list[str]) -> list[Acl]:
    acls, errors = [], []
    for fields in sorted(described):
        try:
            acls.append(effective_acl(fields))
        except OttlaError as error:
            about = f"{fields.principal!r} on {fields.name!r}"
            if fields.permission == Permission.ALLOW:
                notes.append(f"An ALLOW for {about} is left out: {error}.")
            else:
                errors.append(f"Ottla cannot express the DENY for {about}, so the file would allow more: {error}")
    if errors:
        raise TopicFileError(list(dict.fromkeys(errors)))
    notes[:] = dict.fromkeys(notes)
    return acls


def _quotas(cluster: ClusterSnapshot, notes: list[str]) -> dict[QuotaEntity, dict[str, float]]:
    quotas: dict[QuotaEntity, dict[str, float]] = defaultdict(dict)
    for entity, rates in sorted(cluster.quotas.items(), key=repr):
        for key, rate in sorted(rates.items()):
            try:
                client_quotas.check_entity(entity)
                client_quotas.check_rate(entity, key, rate)
                quotas[entity][key] = rate
            except OttlaError as error:
                notes.append(f"The quota {key} of {client_quotas.shown(entity)} is left out: {error}.")
    return dict(quotas)
