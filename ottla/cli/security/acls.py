"""`ottla acls`: adds, lists, removes and explains the rights of users."""

from typing import Annotated

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.security import acl_options as options
from ottla.cli.security import readable_copies
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.security.acl_roles import acl_operation
from ottla.common.commands import command_line
from ottla.v1 import admin_pb2 as pb

app = typer.Typer(no_args_is_help=True, help="Add, list, remove and explain access control rules (ACLs).")


@app.command()
def add(
    allow: options.Allow = None,
    deny: options.Deny = None,
    operation: options.Operations = None,
    producer: options.ProducerRole = False,
    consumer: options.ConsumerRole = False,
    handler: options.HandlerRole = False,
    topic: options.Topics = None,
    group: options.Groups = None,
    transactional_id: options.TransactionalIds = None,
    cluster: options.Cluster = False,
    schedule: options.Schedules = None,
    prefixed: options.Prefixed = False,
    host: options.Hosts = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Allow or deny operations. Existing ACLs are kept.

    Examples: ottla acls add --allow User:anna --operation write --topic orders; ottla acls add --allow User:billing
    --handler --topic orders --group billing
    """
    resources = options.named_resources(topic, group, transactional_id, cluster=cluster)
    names = allow or (), deny or (), operation or (), resources, host or (), schedule or ()
    acls = options.RequestedAcls(*names, prefixed, producer, consumer, handler).to_acls()
    if reason := options.why_never_matching(acls):
        raise typer.BadParameter(reason)
    runner.ask_admin(bootstrap, lambda admin: admin.create_acls(acls))
    options.print_acls(acls, json=json, done="added")
    for acl in filter(readable_copies.denies_reading, acls):
        _warn_of_copies(bootstrap, acl)


def _warn_of_copies(bootstrap: str, denied: pb.Acl) -> None:
    for line in runner.ask_admin(bootstrap, lambda admin: readable_copies.warnings(admin, denied)):
        echo(line, err=True)


@app.command()
def remove(
    allow: options.Allow = None,
    deny: options.Deny = None,
    operation: options.Operations = None,
    producer: options.ProducerRole = False,
    consumer: options.ConsumerRole = False,
    handler: options.HandlerRole = False,
    topic: options.Topics = None,
    group: options.Groups = None,
    transactional_id: options.TransactionalIds = None,
    cluster: options.Cluster = False,
    schedule: options.Schedules = None,
    prefixed: options.Prefixed = False,
    host: options.Hosts = None,
    principal: Annotated[
        str, typer.Option("--principal", metavar="User:NAME", help="Remove all ACLs of this principal instead.")
    ] = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Remove the ACLs that `add` creates with the same options. Fails if none of them exists.

    Examples: ottla acls remove --allow User:anna --operation write --topic orders; ottla acls remove --principal
    User:anna
    """
    resources = options.named_resources(topic, group, transactional_id, cluster=cluster)
    names = allow or (), deny or (), operation or (), resources, host or (), schedule or ()
    requested = options.RequestedAcls(*names, prefixed, producer, consumer, handler)
    if principal and any(requested):
        raise typer.BadParameter("--principal removes all ACLs of a principal: use --allow or --deny to remove some")
    filters = [pb.Acl(principal=principal)] if principal else requested.to_acls()
    removed = runner.ask_admin(bootstrap, lambda admin: admin.delete_acls(filters))
    if not removed:
        exits.fail("there is no such ACL: `ottla acls list` shows all")
    options.print_acls(removed, json=json, done="removed")


@app.command("list")
def list_acls(
    principal: Annotated[
        str, typer.Option("--principal", metavar="User:NAME", help="Only the ACLs of this principal.")
    ] = "",
    topic: options.Topics = None,
    group: options.Groups = None,
    transactional_id: options.TransactionalIds = None,
    cluster: options.Cluster = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """List all ACLs, or those that apply to some resources, including prefixes and wildcards."""
    filters = [
        pb.Acl(principal=principal, resource_type=kind, resource_name=name, pattern_type=pb.ACL_PATTERN_TYPE_MATCH)
        for kind, name in options.named_resources(topic, group, transactional_id, cluster=cluster)
    ] or [pb.Acl(principal=principal)]

    async def work(admin: Admin) -> list[pb.Acl]:
        return list(
            {acl.SerializeToString(): acl for acl_filter in filters for acl in await admin.acls(acl_filter)}.values()
        )

    options.print_acls(runner.ask_admin(bootstrap, work), json=json)


@app.command()
def explain(
    principal: Annotated[str, typer.Option("--principal", metavar="User:NAME", help="The client's principal.")],
    operation: Annotated[
        str, typer.Option("--operation", metavar="OPERATION", help="The operation, such as read or write.")
    ],
    topic: options.Topics = None,
    group: options.Groups = None,
    transactional_id: options.TransactionalIds = None,
    cluster: options.Cluster = False,
    host: Annotated[
        str,
        typer.Option(
            "--host", metavar="ADDRESS", help="The client's IP address. Default: an address that appears in no ACL."
        ),
    ] = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Explain which ACL or setting allows or denies an operation, and what is missing. Exit code 1 if it is denied.

    Example: ottla acls explain --principal User:anna --operation read --topic orders
    """
    resources = options.named_resources(topic, group, transactional_id, cluster=cluster)
    if len(resources) != 1:
        raise typer.BadParameter("name one resource with --topic, --group, --transactional-id or --cluster")
    try:
        requested = pb.Acl(
            principal=principal,
            permission=pb.ACL_PERMISSION_ALLOW,
            operation=acl_operation(operation),
            resource_type=resources[0][0],
            resource_name=resources[0][1],
            host="*",
        )
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--operation") from None
    response = runner.ask_admin(
        bootstrap, lambda admin: admin.explain_access(principal, operation, *resources[0], host=host)
    )
    _print_explanation(requested, response, json=json)
    if not response.allowed:
        if (requested.operation, requested.resource_type) == (pb.ACL_OPERATION_READ, pb.ACL_RESOURCE_TYPE_TOPIC):
            _warn_of_copies(bootstrap, pb.Acl(principal=principal, resource_name=requested.resource_name, host=host))
        raise typer.Exit(1)


def _print_explanation(requested: pb.Acl, response: pb.ExplainAccessResponse, *, json: bool) -> None:
    from ottla.cluster.security.authorization.standard_authorizer import NEEDS_CLUSTER_RIGHT

    has_acl = response.HasField("acl")
    remedy = ""
    if not response.allowed:
        remedy = (
            f"ottla acls remove {_as_options(response.acl)}" if has_acl else f"ottla acls add {_as_options(requested)}"
        )
        if response.reason == NEEDS_CLUSTER_RIGHT.reason:
            remedy = command_line("ottla acls add --allow {} --operation alter --cluster", requested.principal)
    facts = {
        "allowed": response.allowed,
        "reason": response.reason,
        "acl": options.acl_facts(response.acl) if has_acl else None,
        "related": [options.acl_facts(acl) for acl in response.related],
        "remedy": remedy,
    }
    lines = [f"{'allowed' if response.allowed else 'denied'}: {response.reason}"]
    if has_acl:
        lines.append(f"  {_as_options(response.acl)}")
    if response.related:
        lines += [
            "other ACLs of this principal for this resource:",
            *(f"  {_as_options(acl)}" for acl in response.related),
        ]
    if remedy:
        lines += ["this removes the denial:" if has_acl else "this allows it:", f"  {remedy}"]
    reports.report(json, facts, *lines)


def _as_options(acl: pb.Acl) -> str:
    """Return the options with which `add` and `remove` name an ACL."""
    facts = options.acl_facts(acl)
    resource = "--cluster" if acl.resource_type == pb.ACL_RESOURCE_TYPE_CLUSTER else f"--{facts['resource']} {{}}"
    prefixed = "--prefixed" if acl.pattern_type == pb.ACL_PATTERN_TYPE_PREFIXED else ""
    return command_line(
        f"--{facts['permission']} {{}} --operation {facts['operation']} {resource} {prefixed} --host {{}}",
        acl.principal,
        *([] if resource == "--cluster" else [acl.resource_name]),
        [] if acl.host == "*" else acl.host,
    )
