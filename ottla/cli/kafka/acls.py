"""`ottla kafka-acls`: adds, lists and removes ACLs."""

import argparse
from collections.abc import Iterator, Sequence

import typer

from ottla.cli.kafka.options import Parser, administer, one_of, tool_parser
from ottla.cli.security.acl_options import why_never_matching
from ottla.cli.terminal import as_line, echo
from ottla.client.admin import Admin
from ottla.client.security.acl_roles import CLUSTER_NAME, CONSUMING, PRODUCING, acl_operation
from ottla.v1 import admin_pb2 as pb

RESOURCES = {
    "topic": pb.ACL_RESOURCE_TYPE_TOPIC,
    "group": pb.ACL_RESOURCE_TYPE_GROUP,
    "transactional-id": pb.ACL_RESOURCE_TYPE_TRANSACTIONAL_ID,
    "delegation-token": pb.ACL_RESOURCE_TYPE_DELEGATION_TOKEN,
    "user-principal": pb.ACL_RESOURCE_TYPE_USER,
}
PATTERNS = {
    "literal": pb.ACL_PATTERN_TYPE_LITERAL,
    "prefixed": pb.ACL_PATTERN_TYPE_PREFIXED,
    "match": pb.ACL_PATTERN_TYPE_MATCH,
    "any": pb.ACL_PATTERN_TYPE_UNSPECIFIED,
}
PRODUCER = {
    pb.ACL_RESOURCE_TYPE_TOPIC: PRODUCING,
    pb.ACL_RESOURCE_TYPE_TRANSACTIONAL_ID: ("write", "describe"),
    pb.ACL_RESOURCE_TYPE_CLUSTER: ("idempotent-write",),
}
CONSUMER = {pb.ACL_RESOURCE_TYPE_TOPIC: CONSUMING, pb.ACL_RESOURCE_TYPE_GROUP: ("read",)}


def kafka_acls(context: typer.Context) -> None:
    """Add, list and remove ACLs."""
    parser = tool_parser("kafka-acls", "Add, list and remove ACLs.", old_names=())
    one_of(parser, "add", "remove", "list")
    for name in (*RESOURCES, "operation", "principal", "allow-principal", "deny-principal", "allow-host", "deny-host"):
        parser.add_argument(f"--{name}", action="append", default=[], type=_not_empty)
    for name in ("cluster", "producer", "consumer", "idempotent", "force"):
        parser.add_argument(f"--{name}", action="store_true")
    parser.add_argument("--resource-pattern-type", type=str.lower, choices=PATTERNS, default="literal")
    args = parser.parse_args(context.args)
    patterns = list(_patterns(args))
    _check(parser, args, patterns)
    try:
        acls = [acl for pattern in patterns for acl in _acls(args, pattern)]
    except ValueError as error:
        parser.error(str(error))
    if args.add and (reason := why_never_matching(acls)):
        parser.error(reason)
    if args.remove and not args.force:
        what = "the ACLs that match these options" if acls else "all ACLs of these resources"
        if not typer.confirm(f"Are you sure you want to delete {what}?"):
            return

    async def work(admin: Admin) -> None:
        if args.add:
            await admin.create_acls(acls)
            _print("Adding ACLs", acls)
        elif args.remove:
            await admin.delete_acls(acls or patterns)
        else:
            await _list(admin, patterns or [pb.Acl()], args.principal)

    administer(args, work)


def _not_empty(text: str) -> str:
    """Refuse an empty value, which a filter would take for any."""
    if not text.strip():
        raise argparse.ArgumentTypeError("the value is empty")
    return text.strip()


def _patterns(args: argparse.Namespace) -> Iterator[pb.Acl]:
    for option, kind in RESOURCES.items():
        for name in getattr(args, option.replace("-", "_")):
            yield pb.Acl(resource_type=kind, resource_name=name, pattern_type=PATTERNS[args.resource_pattern_type])
    if args.cluster or args.idempotent:
        kind, literal = pb.ACL_RESOURCE_TYPE_CLUSTER, pb.ACL_PATTERN_TYPE_LITERAL
        yield pb.Acl(resource_type=kind, resource_name=CLUSTER_NAME, pattern_type=literal)


def _check(parser: Parser, args: argparse.Namespace, patterns: Sequence[pb.Acl]) -> None:
    principals = args.allow_principal or args.deny_principal
    has_role = args.producer or args.consumer
    for is_wrong, reason in (
        (not args.list and not patterns, "You must provide at least one resource, such as --topic or --cluster"),
        (args.add and not principals, "You must specify one of: --allow-principal, --deny-principal"),
        (args.add and args.resource_pattern_type in ("any", "match"), "--add needs the type literal or prefixed"),
        (args.principal and not args.list, "--principal can only be used with --list"),
        (args.list and (principals or has_role or args.operation), "--list takes only resources and --principal"),
        ((args.operation or has_role) and not principals, "An operation or a role needs a principal"),
        (has_role and (args.operation or args.deny_principal), "A role takes no --operation or --deny-principal"),
        (has_role and not args.topic, "With --producer or --consumer you must specify a --topic"),
        (args.consumer and not args.group, "With --consumer you must specify a --topic and a --group"),
        (args.idempotent and not args.producer, "The --idempotent option is only available if --producer is set"),
    ):
        if is_wrong:
            parser.error(reason)


def _acls(args: argparse.Namespace, pattern: pb.Acl) -> Iterator[pb.Acl]:
    operations = [
        *(PRODUCER.get(pattern.resource_type, ()) if args.producer else ()),
        *(CONSUMER.get(pattern.resource_type, ()) if args.consumer else ()),
    ]
    if not args.producer and not args.consumer:
        operations = args.operation or ["all"]
    for principals, hosts, permission in (
        (args.allow_principal, args.allow_host, pb.ACL_PERMISSION_ALLOW),
        (args.deny_principal, args.deny_host, pb.ACL_PERMISSION_DENY),
    ):
        for principal in principals:
            for operation in dict.fromkeys(map(acl_operation, operations)):
                for host in hosts or ("*",):
                    acl = pb.Acl(principal=principal, host=host, operation=operation, permission=permission)
                    acl.MergeFrom(pattern)
                    yield acl


async def _list(admin: Admin, patterns: Sequence[pb.Acl], principals: Sequence[str]) -> None:
    acls = [acl for pattern in patterns for acl in await admin.acls(pattern)]
    if not principals:
        _print("Current ACLs", acls)
    for principal in principals:
        echo(f"ACLs for principal `{principal}`")
        _print("Current ACLs", [acl for acl in acls if acl.principal == principal])


def _print(title: str, acls: Sequence[pb.Acl]) -> None:
    lines: dict[str, dict[str, None]] = {}
    for acl in acls:
        kind = pb.AclResourceType.Name(acl.resource_type).removeprefix("ACL_RESOURCE_TYPE_")
        pattern = pb.AclPatternType.Name(acl.pattern_type).removeprefix("ACL_PATTERN_TYPE_")
        operation = pb.AclOperation.Name(acl.operation).removeprefix("ACL_OPERATION_")
        permission = pb.AclPermission.Name(acl.permission).removeprefix("ACL_PERMISSION_")
        resource = f"ResourcePattern(resourceType={kind}, name={acl.resource_name}, patternType={pattern})"
        entry = f"(principal={acl.principal}, host={acl.host}, operation={operation}, permissionType={permission})"
        lines.setdefault(as_line(resource), {})[f"\t{as_line(entry)}"] = None
    for resource, entries in lines.items():
        echo("\n".join((f"{title} for resource `{resource}`:", *entries, "")))
