"""The options with which `ottla acls` names ACLs, and how it prints them."""

from collections.abc import Iterator, Sequence
from typing import Annotated, NamedTuple

import typer

from ottla.cli import reports
from ottla.cli.terminal import echo
from ottla.client.security import acl_roles
from ottla.common.wording import counted
from ottla.v1 import admin_pb2 as pb


def _repeated(name: str, metavar: str, text: str) -> object:
    return typer.Option(name, metavar=metavar, help=f"{text} Can be repeated.", show_default=False)


Names = list[str] | None
Allow = Annotated[Names, _repeated("--allow", "User:NAME", "The principal to allow, or User:* for everyone.")]
Deny = Annotated[Names, _repeated("--deny", "User:NAME", "The principal to deny. A denial always wins.")]
Operations = Annotated[
    Names,
    _repeated(
        "--operation",
        "OPERATION",
        "read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write or all.",
    ),
]
Topics = Annotated[Names, _repeated("--topic", "NAME", "A topic, or * for all.")]
Groups = Annotated[Names, _repeated("--group", "NAME", "A consumer group, or * for all.")]
TransactionalIds = Annotated[Names, _repeated("--transactional-id", "NAME", "A transactional id, or * for all.")]
Hosts = Annotated[Names, _repeated("--host", "ADDRESS", "The client's IP address. Default: all.")]
Schedules = Annotated[Names, _repeated("--schedule", "FUNCTION", "With --handler: a scheduled function of the app.")]
Cluster = Annotated[bool, typer.Option("--cluster", help="The cluster itself.")]
Prefixed = Annotated[
    bool, typer.Option("--prefixed", help="Treat the names as prefixes, except for the group of --handler.")
]
ProducerRole = Annotated[bool, typer.Option("--producer", help="Allow writing to, describing and creating the topics.")]
ConsumerRole = Annotated[bool, typer.Option("--consumer", help="Allow reading the topics as a member of the groups.")]
HandlerRole = Annotated[
    bool,
    typer.Option(
        "--handler",
        help="For ottla.App, Consume and Pull: like --consumer, plus the group's retry logs and dead letters.",
    ),
]

_CONFIGS = ("describe-configs", "alter-configs")
OPERATIONS = {
    "topic": ("read", "write", "create", "delete", "alter", "describe", *_CONFIGS),
    "group": ("read", "delete", "describe", *_CONFIGS),
    "cluster": ("create", "alter", "describe", "cluster-action", "idempotent-write", *_CONFIGS),
    "transactional-id": ("write", "describe"),
}

AclResource = tuple["pb.AclResourceType.ValueType", str]


def named_resources(topics: Names, groups: Names, ids: Names, *, cluster: bool) -> list[AclResource]:
    """Return the resources that the options name."""
    return [
        *((pb.ACL_RESOURCE_TYPE_TOPIC, name) for name in topics or ()),
        *((pb.ACL_RESOURCE_TYPE_GROUP, name) for name in groups or ()),
        *((pb.ACL_RESOURCE_TYPE_TRANSACTIONAL_ID, name) for name in ids or ()),
        *([(pb.ACL_RESOURCE_TYPE_CLUSTER, acl_roles.CLUSTER_NAME)] if cluster else []),
    ]


class RequestedAcls(NamedTuple):
    """The options of `add` and `remove`."""

    allow: Sequence[str]
    deny: Sequence[str]
    operations: Sequence[str]
    resources: Sequence[AclResource]
    hosts: Sequence[str]
    schedules: Sequence[str]
    prefixed: bool
    producer: bool
    consumer: bool
    handler: bool

    def to_acls(self) -> list[pb.Acl]:
        """Return one ACL for each combination. Raises BadParameter."""
        self._check()
        acls: dict[bytes, pb.Acl] = {}
        for principals, permission in ((self.allow, pb.ACL_PERMISSION_ALLOW), (self.deny, pb.ACL_PERMISSION_DENY)):
            for principal in principals:
                for host in self.hosts or ("*",):
                    for acl in self._allowing(principal):
                        acl.host, acl.permission = host, permission
                        acls[acl.SerializeToString()] = acl
        return list(acls.values())

    def _names(self, kind: pb.AclResourceType.ValueType) -> list[str]:
        return [name for resource_type, name in self.resources if resource_type == kind]

    def _check(self) -> None:
        topics, groups = self._names(acl_roles.TOPIC), self._names(acl_roles.GROUP)
        reads = self.consumer or self.handler
        has_role = reads or self.producer
        texts = [*self.allow, *self.deny, *self.hosts, *(name for _, name in self.resources)]
        for is_wrong, reason in (
            (not self.allow and not self.deny, "name a principal with --allow or --deny"),
            (not self.resources, "name a resource with --topic, --group, --transactional-id or --cluster"),
            (not all(texts), "a principal, a host or a name is empty"),
            (has_role == bool(self.operations), "use either --operation, or --producer, --consumer or --handler"),
            (has_role and self.deny, "a role can only be allowed: use --operation with --deny"),
            (has_role and not (topics or self.schedules), "a role needs a --topic"),
            (has_role and reads != bool(groups), "--consumer and --handler need a --group, and --producer takes none"),
            (has_role and len(topics + groups) < len(self.resources), "a role takes only topics and groups"),
            (self.schedules and not self.handler, "--schedule needs --handler"),
            (self.handler and "*" in groups, "--handler needs the group's name: the names of its topics contain it"),
        ):
            if is_wrong:
                raise typer.BadParameter(reason)

    def _allowing(self, principal: str) -> Iterator[pb.Acl]:
        topics, prefixed = self._names(acl_roles.TOPIC), self.prefixed
        for kind, name in self.resources:
            is_prefix = prefixed and kind != pb.ACL_RESOURCE_TYPE_CLUSTER
            try:
                yield from acl_roles.allowing_acls(principal, self.operations, kind, name, prefixed=is_prefix)
            except ValueError as error:
                raise typer.BadParameter(str(error), param_hint="--operation") from None
        if self.producer:
            for topic in topics:
                yield from acl_roles.producer_acls(principal, topic, prefixed=prefixed)
        for group in self._names(acl_roles.GROUP):
            if self.consumer:
                for topic in topics:
                    yield from acl_roles.consumer_acls(principal, topic, group, prefixed=prefixed)
            if self.handler:
                yield from acl_roles.handler_acls(principal, group, topics, schedules=self.schedules, prefixed=prefixed)


def why_never_matching(acls: Sequence[pb.Acl]) -> str:
    """Return why no request can ever match one of these ACLs, and what to write instead; "" if all can match.

    Nodes accept such ACLs, as Kafka does. A denial among them would protect nothing.
    """
    for acl in acls:
        if reason := acl_roles.why_never_matching(acl):
            return reason
    # Each operation is combined with each resource, so one resource that has it is enough.
    pairs = [(facts["resource"], facts["operation"]) for facts in map(acl_facts, acls)]
    usable = {operation for resource, operation in pairs if operation in OPERATIONS.get(resource, [operation])}
    for resource, operation in pairs:
        if operation not in ("all", *usable):
            return f"a {resource} has no operation {operation}: use {', '.join(OPERATIONS[resource])} or all"
    return ""


def acl_facts(acl: pb.Acl) -> dict[str, str]:
    """Return the fields of an ACL with the words of the options."""

    def word(name: str, prefix: str) -> str:
        return name.removeprefix(prefix).lower().replace("_", "-")

    return {
        "principal": acl.principal,
        "permission": word(pb.AclPermission.Name(acl.permission), "ACL_PERMISSION_"),
        "operation": word(pb.AclOperation.Name(acl.operation), "ACL_OPERATION_"),
        "resource": word(pb.AclResourceType.Name(acl.resource_type), "ACL_RESOURCE_TYPE_"),
        "name": acl.resource_name,
        "pattern": word(pb.AclPatternType.Name(acl.pattern_type), "ACL_PATTERN_TYPE_"),
        "host": acl.host,
    }


def print_acls(acls: Sequence[pb.Acl], *, json: bool, done: str = "") -> None:
    """Print ACLs as a table or as JSON. done: what has happened to them."""
    rows = sorted((acl_facts(acl) for acl in acls), key=lambda row: (row["principal"], row["resource"], row["name"]))
    if json:
        reports.print_json(rows)
        return
    if done:
        echo(f"{done} {counted(len(rows), 'ACL')}")
    columns = [name.upper() for name in acl_facts(pb.Acl())]
    reports.print_table(columns, [list(row.values()) for row in rows], "cut")
