"""Compares a topic file with a cluster, and decides which differences need a confirmation. Pure.

A difference is something that the file names and the cluster lacks, or has with another value. So no plan deletes
anything, and a cluster that matches the file has an empty plan.

The order of a plan is DENYs, ALLOWs, quotas, topics. Wherever applying it is interrupted, nobody has more rights than
before or afterwards, and no topic exists without its ACLs.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from ottla.client.maintenance.deleting_settings import deletes_more
from ottla.common.commands import command_line
from ottla.kraft.metadata import client_quotas
from ottla.kraft.metadata.acls import (
    CLUSTER_NAME,
    EVERY_USER,
    Acl,
    PatternType,
    Permission,
    ResourceKind,
    ResourcePattern,
)
from ottla.kraft.metadata.config_definitions import TOPIC_KEYS, TopicConfig
from ottla.kraft.metadata.effective_config import SIZE_KEY, ConfigLayers, topic_config
from ottla.topic_files.formatting import plain_rate
from ottla.topic_files.model import MIN_ISR, PARTITIONS, REPLICAS, ClusterSnapshot, DescribedTopic, Subject, TopicFile

NO_AUTHORIZER = "the cluster has no authorizer, so it takes no ACLs: set authorizer.class.name=standard on its nodes"
_WEAKENS = "acknowledged records can be lost more easily"


class Difference(NamedTuple):
    """One thing in which a cluster differs from a file."""

    subject: Subject
    key: str = ""
    """The key that differs; "" if the whole topic or ACL is missing."""
    old: str | None = None
    """The value in the cluster; None if it is missing."""
    new: str = ""
    """The value in the file; all values of a missing topic."""
    risk: str = ""
    """Why the change needs a confirmation."""
    error: str = ""
    """Why the change is impossible, with the remedy."""

    def __str__(self) -> str:
        """Describe it, such as `~ topic orders: partitions 3 -> 6`."""
        if isinstance(self.subject, Acl):
            return f"+ ACL {self.subject}"
        subject = self.subject
        name = f"topic {subject}" if isinstance(subject, str) else f"quota of {client_quotas.shown(subject)}"
        if self.old is not None:
            old, new = (value or '""' for value in (self.old, self.new))
            return f"~ {name}: {self.key} {old} -> {new}"
        values = f"{self.key}={self.new}" if self.key else self.new
        return f"+ {name}: {values}" if values else f"+ {name}"


class Plan(NamedTuple):
    """How a cluster differs from a file."""

    differences: Sequence[Difference]
    other_acls: Sequence[Acl]
    """The cluster's ACLs that the file lacks. They stay."""
    notes: Sequence[str] = ()


def plan(file: TopicFile, cluster: ClusterSnapshot) -> Plan:
    """Return the differences, in the order in which they are applied."""
    existing = {fields.to_acl() for fields in cluster.acls or ()}
    patterns = {acl.pattern for acl in existing}
    error = NO_AUTHORIZER if cluster.acls is None else ""
    missing = sorted(set(file.acls) - existing, key=lambda acl: (acl.entry.permission is Permission.ALLOW, acl))
    differences = [Difference(acl, risk=_acl_risk(acl, patterns, cluster), error=error) for acl in missing]
    for entity, rates in file.quotas.items():
        for key, rate in rates.items():
            if (old := cluster.quotas.get(entity, {}).get(key)) != rate:
                old_text = None if old is None else str(plain_rate(old))
                differences.append(Difference(entity, key, old_text, str(plain_rate(rate))))
    for name, values in file.topics.items():
        if name in cluster.topics:
            differences += _topic_differences(name, values, cluster.topics[name])
        else:
            differences.append(Difference(name, new=", ".join(f"{key}={value}" for key, value in values.items())))
    return Plan(differences, sorted(existing - set(file.acls)), cluster.notes)


def creations(differences: Sequence[Difference]) -> list[Difference]:
    """Return the differences that only add something, and need no confirmation.

    An ALLOW that overlaps a DENY which needs one waits, too: alone, it would allow more than the file does. A new topic
    to which a waiting ACL applies gets an error, because it must not exist without its ACLs.
    """
    acls = {difference.subject: difference for difference in differences if isinstance(difference.subject, Acl)}
    risky = [acl for acl, difference in acls.items() if difference.risk and not difference.error]
    denials = [acl for acl in risky if acl.entry.permission is Permission.DENY]
    waiting = {*risky, *(acl for acl in acls if any(_limits(denial, acl) for denial in denials))}
    return [
        difference._replace(error=_why_incomplete(difference.subject, waiting))
        for difference in differences
        if difference.old is None and not difference.error and difference.subject not in waiting
    ]


def _why_incomplete(subject: Subject, waiting: set[Acl]) -> str:
    for acl in sorted(waiting) if isinstance(subject, str) else ():
        if acl.pattern.kind is ResourceKind.TOPIC and acl.pattern.applies_to(str(subject)):
            return (
                f"topic {subject!r} cannot be created without the ACL {acl}, which waits for a confirmation: run "
                "`ottla apply FILE` once"
            )
    return ""


def _limits(denial: Acl, acl: Acl) -> bool:
    """Return whether an ACL is an ALLOW, and a DENY may apply to some of its requests."""
    principals = {denial.entry.principal, acl.entry.principal}
    return (
        acl.entry.permission is Permission.ALLOW
        and denial.pattern.kind is acl.pattern.kind
        and (len(principals) == 1 or EVERY_USER in principals)
        and (denial.pattern.applies_to(acl.pattern.name) or acl.pattern.applies_to(denial.pattern.name))
    )


def _acl_risk(acl: Acl, patterns: set[ResourcePattern], cluster: ClusterSnapshot) -> str:
    """Return why an ACL can lock clients out of a resource that exists. `patterns` have ACLs already."""
    kind = acl.pattern.kind
    names = [CLUSTER_NAME] if kind is ResourceKind.CLUSTER else cluster.names.get(kind, ())
    for name in sorted(filter(acl.pattern.applies_to, names)):
        resource = "the cluster" if kind is ResourceKind.CLUSTER else f"{kind.name.lower()} {name!r}"
        if acl.entry.permission is Permission.DENY:
            return f"can lock clients out of {resource}"
        if patterns.isdisjoint(_patterns_for(kind, name)):
            return f"the first ACL of {resource}: allow.everyone.if.no.acl.found no longer applies to it"
    return ""


def _patterns_for(kind: ResourceKind, name: str) -> Iterator[ResourcePattern]:
    yield from (ResourcePattern(kind, PatternType.LITERAL, literal) for literal in (name, "*"))
    yield from (ResourcePattern(kind, PatternType.PREFIXED, name[: end + 1]) for end in range(len(name)))


def _has_same_effect(key: str, old: str | None, new: str) -> bool:
    """A size above the maximum may be stored as the maximum, if it was set before the cluster reached level 6."""
    return old == new or (key == SIZE_KEY and old == str(TOPIC_KEYS[key].parse(new)))


def _topic_differences(name: str, values: Mapping[str, str], topic: DescribedTopic) -> Iterator[Difference]:
    old_values = topic.values
    changed = {key: value for key, value in values.items() if not _has_same_effect(key, old_values.get(key), value)}
    if not changed:
        return
    old, new = (topic_config(ConfigLayers(topic=settings)) for settings in (old_values, old_values | changed))
    for key, value in changed.items():
        difference = Difference(name, key, old_values.get(key, ""), value)
        if key == REPLICAS:
            remedy = (
                f"run `{command_line('ottla topics reassign {} --replication-factor {} --wait', name, value)}`"
                ", or change the file"
            )
            if topic.replicas < int(value):
                remedy += f"; on a smaller cluster, add --replicas {topic.replicas}"
            yield difference._replace(
                error=f"topic {name!r} has the replication factor {topic.replicas}, not {value}: {remedy}"
            )
        elif key == PARTITIONS and int(value) < topic.partitions:
            remedy = f"write partitions = {topic.partitions}, or create a topic with another name"
            yield difference._replace(error=f"the partitions of topic {name!r} cannot be reduced to {value}: {remedy}")
        elif key == PARTITIONS:
            yield difference._replace(risk="moves keys to other partitions")
        elif deletes_more(key, ConfigLayers(topic=old_values).topic_value(key)[0], value):
            yield difference._replace(risk="can delete records")
        else:
            risk, applies = _RISKS.get(key, ("", lambda _old, _new: False))
            yield difference._replace(risk=risk if applies(old, new) else "")


def _stops_fsync(old: TopicConfig, new: TopicConfig) -> bool:
    return old.fsyncs and not new.fsyncs


_RISKS: Mapping[str, tuple[str, Callable[[TopicConfig, TopicConfig], bool]]] = {
    "remote.storage.enable": ("changes where the only copy of old records is", lambda _old, _new: True),
    MIN_ISR: (_WEAKENS, lambda old, new: new.min_insync_replicas < old.min_insync_replicas),
    "unclean.leader.election.enable": (_WEAKENS, lambda _old, new: new.unclean_leader_election_enable),
    "flush.policy": (_WEAKENS, _stops_fsync),
    "flush.messages": (_WEAKENS, _stops_fsync),
    "flush.ms": (_WEAKENS, _stops_fsync),
}
"""For each setting: what a change can do, and whether the change from one configuration to another does it."""
