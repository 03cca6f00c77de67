"""What a topic file asks for, and what a cluster has."""

from collections.abc import Callable, Collection, Mapping, Sequence

from msgspec import Struct, field

from ottla.client.security.acl_roles import why_never_matching
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Acl, AclFields, ResourceKind
from ottla.kraft.metadata.records import QuotaEntity
from ottla.v1 import admin_pb2 as pb

PARTITIONS, REPLICAS = "partitions", "replicas"
MIN_ISR = "min.insync.replicas"

Quotas = Mapping[QuotaEntity, Mapping[str, float]]
Subject = str | Acl | QuotaEntity
"""What a table of a file describes: a topic by its name, an ACL, or the entity of a quota."""
OnProgress = Callable[[int, int], None]
"""Gets the number of finished steps, and the number of all steps of their phase."""


def no_progress(_done: int, _total: int) -> None:
    """Show no progress."""


class TopicFileError(OttlaError):
    """A file cannot be read, applied or exported. The message has one line for each reason."""

    code = ErrorCode.INVALID_CONFIG

    def __init__(self, reasons: Sequence[str]) -> None:
        super().__init__(reasons[0] if len(reasons) == 1 else "\n  ".join([f"{len(reasons)} errors:", *reasons]))


class TopicFile(Struct, frozen=True):
    """The valid content of a file."""

    topics: Mapping[str, Mapping[str, str]]
    """The values of each topic: `PARTITIONS`, `REPLICAS` and settings. They are normalised, and all are optional."""
    acls: Sequence[Acl] = ()
    quotas: Quotas = {}
    places: Mapping[tuple[Subject, str], str] = {}
    """Places such as `topics.toml:12`, by subject and key. The key "" stands for the whole table."""

    def place(self, subject: Subject, key: str = "") -> str:
        """Return the file and the line of a value, for error messages."""
        return self.places.get((subject, key)) or self.places.get((subject, ""), "the file")

    def with_max_replicas(self, replicas: int) -> TopicFile:
        """Return the file for a smaller cluster: no topic has, or waits for, more replicas than these."""
        topics = {
            name: {
                key: str(min(int(value), replicas)) if key in (REPLICAS, MIN_ISR) else value
                for key, value in values.items()
            }
            for name, values in self.topics.items()
        }
        return TopicFile(topics, self.acls, self.quotas, self.places)


class DescribedTopic(Struct, frozen=True):
    """A topic in a cluster."""

    partitions: int
    replicas: int
    own: Mapping[str, str]
    """The settings of the topic itself."""
    inherited: Mapping[str, str]
    """All other settings, which follow the defaults of the brokers."""

    @property
    def values(self) -> dict[str, str]:
        """The effective values, with the keys of `TopicFile.topics`."""
        return {PARTITIONS: str(self.partitions), REPLICAS: str(self.replicas), **self.inherited, **self.own}


class ClusterSnapshot(Struct):
    """The parts of an Ottla or Kafka cluster that a command needs."""

    topics: dict[str, DescribedTopic] = field(default_factory=dict)
    acls: Sequence[AclFields] | None = None
    """As the broker has sent them, because Kafka has ACLs that Ottla cannot express. None: it has no authorizer."""
    quotas: Quotas = {}
    names: dict[ResourceKind, Collection[str]] = field(default_factory=dict)
    """The existing resources of those types for which ACLs are to be created."""
    users: Sequence[str] = ()
    hidden_topics: Sequence[str] = ()
    """Names that the login may not describe; see `names_to_probe`."""
    notes: list[str] = field(default_factory=list)
    """Sentences about what could not be read."""


def acl_message(acl: Acl) -> pb.Acl:
    """Return an ACL for `Admin`."""
    pattern, entry = acl
    return pb.Acl(
        resource_type=pb.AclResourceType.ValueType(pattern.kind),
        resource_name=pattern.name,
        pattern_type=pb.AclPatternType.ValueType(pattern.pattern_type),
        principal=entry.principal,
        host=entry.host,
        operation=pb.AclOperation.ValueType(entry.operation),
        permission=pb.AclPermission.ValueType(entry.permission),
    )


def effective_acl(fields: AclFields) -> Acl:
    """Return the ACL with these fields. Raises OttlaError if it is invalid, or if no request can match it in Ottla."""
    acl = fields.to_acl()
    if reason := why_never_matching(acl_message(acl)):
        raise TopicFileError([reason])
    return acl
