"""`ottla apply` and `ottla export`: topics, ACLs and quotas as a file."""

import sys
from argparse import ArgumentTypeError
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner, waits
from ottla.cli.kafka.options import property_file
from ottla.cli.security.acl_options import acl_facts
from ottla.cli.terminal import as_line, echo
from ottla.client.admin import Admin
from ottla.client.errors import AuthenticationError, NoBrokerError, TlsError
from ottla.client.security.client_config import COMMAND_CONFIG, ClientConfig
from ottla.client.security.client_settings import security_properties
from ottla.common.commands import command_line
from ottla.common.wording import counted

if TYPE_CHECKING:
    from ottla.local.cluster import LocalCluster
    from ottla.topic_files.applying import Select
    from ottla.topic_files.model import ClusterSnapshot, TopicFile
    from ottla.topic_files.planning import Difference, Plan

DIFFERS = 3
"""The exit code of a dry run that has found differences."""


def apply(
    file: Annotated[Path, typer.Argument(help="A TOML file with topics, ACLs and quotas.", show_default=False)],
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help=f"Only show the differences. The exit code is {DIFFERS} if there are any.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Apply risky changes without asking.")] = False,
    create_only: Annotated[
        bool,
        typer.Option(
            "--create-only",
            help="Only create what is missing. Other differences are printed, but are not an error. Useful in "
            "compose files.",
        ),
    ] = False,
    replicas: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="Lower replicas and min.insync.replicas to N, for a smaller cluster."),
    ] = None,
    wait: Annotated[
        str, typer.Option(metavar="DURATION", help="How long to keep trying while the cluster is unavailable.")
    ] = "0s",
    bootstrap_server: Annotated[str, typer.Option(hidden=True)] = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Make the cluster's topics, ACLs and quotas match a file.

    It deletes nothing, and changes only what the file lists. It asks before a change that can delete records, move
    keys or weaken the guarantees, and before an ACL that can lock clients out. `ottla export` writes such a file.

    Example: ottla apply topics.toml --dry-run
    """
    from ottla.topic_files import applying

    if bootstrap_server:
        raise typer.BadParameter(
            f"this command cannot use the Kafka address {bootstrap_server}: use --bootstrap with the gRPC address of "
            "an Ottla node (port 9090 by default)",
            param_hint="--bootstrap-server",
        )
    if create_only and (yes or dry_run):
        raise typer.BadParameter("it cannot be combined with --yes or --dry-run", param_hint="--create-only")
    wait_s = params.duration_s(wait)
    content = applying.read_file(file)
    content = content if replicas is None else content.with_max_replicas(replicas)
    select: Select = applying.creations if create_only else applying.everything
    _, plan = runner.run(_run(bootstrap, content, select, wait_s, validate_only=True))
    applied: Sequence[Difference] = []
    if create_only:
        applied, plan = runner.run(_run(bootstrap, content, select, wait_s, validate_only=False))
        reports.report(json, _outcome_facts(applied, plan), *_creation_lines(file, applied, plan))
        return
    for line in _difference_lines(plan.differences):
        echo(line, err=json)
    if plan.differences and not dry_run:
        select = select if yes else _confirmed(plan)
        applied, plan = runner.run(_run(bootstrap, content, select, wait_s, validate_only=False))
    lines = (
        _dry_run_lines(file, plan) if dry_run else [f"{counted(len(applied), 'change')}; the cluster matches {file}"]
    )
    reports.report(json, _outcome_facts(applied, plan), *lines)
    if plan.differences:
        raise typer.Exit(DIFFERS)


async def _run(
    bootstrap: str, file: TopicFile, select: Select, wait_s: float, *, validate_only: bool
) -> tuple[Sequence[Difference], Plan]:
    from ottla.topic_files.applying import Applier

    async with Admin(bootstrap) as admin:
        with waits.share_bar("comparing" if validate_only else "applying") as on_progress:
            applier = Applier(admin, file, wait_s, on_progress)
            try:
                plan = await (applier.check(select) if validate_only else applier.apply(select))
            except BaseException:
                if applier.applied:
                    echo(
                        f"ottla: stopped after {counted(len(applier.applied), 'change')}; it is safe to repeat",
                        err=True,
                    )
                raise
    return applier.applied, plan


def _confirmed(shown: Plan) -> Select:
    """Ask for the changes that need it. Returns a selection that refuses a later plan with other such changes."""
    from ottla.topic_files.model import TopicFileError

    risky = {difference for difference in shown.differences if difference.risk}
    try:
        is_confirmed = not risky or typer.confirm(
            f"Make all changes, including the {len(risky)} marked as risky (!)?", err=True
        )
    except typer.Abort as abort:
        if not isinstance(abort.__context__, EOFError):
            raise
        echo(err=True)
        is_confirmed = False
    if not is_confirmed:
        exits.fail("nothing was changed: confirm with --yes, or create only what is missing with --create-only")

    def select(plan: Plan) -> Sequence[Difference]:
        for difference in plan.differences:
            if difference.risk and difference not in risky:
                raise TopicFileError([f"the cluster has changed, and this is not confirmed: {difference}; try again"])
        return plan.differences

    return select


def _difference_lines(differences: Sequence[Difference]) -> Iterator[str]:
    for difference in differences:
        yield as_line(str(difference))
        if reason := difference.error or difference.risk:
            yield as_line(f"    ! {reason}")


def _dry_run_lines(file: Path, plan: Plan) -> Iterator[str]:
    if plan.other_acls:
        yield f"These ACLs are not in {file}, and were kept. Use `ottla acls remove` to revoke them:"
        yield from (as_line(f"  {acl}") for acl in plan.other_acls)
    yield from map(as_line, plan.notes)
    differences = plan.differences
    yield (
        f"{counted(len(differences), 'difference')}; nothing was changed"
        if differences
        else f"the cluster matches {file}"
    )


def creator(path: Path) -> Callable[[LocalCluster], tuple[dict[str, Any], list[str]]]:
    """Check a file now. Returns a function that creates what a running cluster lacks, and returns JSON and lines."""
    from ottla.topic_files.applying import create_missing, read_file

    file = read_file(path)

    def create(cluster: LocalCluster) -> tuple[dict[str, Any], list[str]]:
        access = cluster.admin_access()
        applied, plan = runner.run(create_missing(access, file.with_max_replicas(len(cluster.nodes))))
        return {"topics": _outcome_facts(applied, plan)}, list(_creation_lines(path, applied, plan))

    return create


def _creation_lines(file: Path, applied: Sequence[Difference], plan: Plan) -> Iterator[str]:
    """Describe a run that has only created what was missing."""
    yield from _difference_lines(applied)
    if plan.differences:
        yield f"The cluster differs from {file}. Run `{command_line('ottla apply {}', file)}` to make these changes:"
        yield from _difference_lines(plan.differences)
    else:
        yield f"{counted(len(applied), 'change')}; the cluster matches {file}"


def _outcome_facts(applied: Sequence[Difference], plan: Plan) -> dict[str, Any]:
    """Return the JSON of a run: what it has changed, and what still differs."""
    from ottla.topic_files.model import acl_message

    return {
        "applied": [_difference_facts(difference) for difference in applied],
        "differences": [_difference_facts(difference) for difference in plan.differences],
        "acls_not_in_file": [acl_facts(acl_message(acl)) for acl in plan.other_acls],
        "notes": plan.notes,
    }


def _difference_facts(difference: Difference) -> dict[str, Any]:
    from ottla.kraft.metadata.acls import Acl
    from ottla.topic_files.model import acl_message

    facts = difference._asdict()
    subject = facts.pop("subject")
    if isinstance(subject, Acl):
        return {"acl": acl_facts(acl_message(subject)), **facts}
    return ({"topic": subject} if isinstance(subject, str) else {"quota": dict(subject)}) | facts


def export(
    context: typer.Context,
    output: Annotated[
        Path | None,
        typer.Option(
            "--output", "-o", metavar="FILE", help="Write this file. At a terminal, asks before overwriting it."
        ),
    ] = None,
    bootstrap_server: Annotated[
        str,
        typer.Option(
            metavar="HOST:PORT[,HOST:PORT]",
            help="Read Apache Kafka at these addresses, instead of Ottla.",
            show_default=False,
        ),
    ] = "",
    command_config: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Kafka's .properties file with the TLS settings and the login.")
    ] = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Write the topics, ACLs and quotas of Ottla or Apache Kafka as a file for `ottla apply`.

    Comments at the top of the file list anything that could not be exported.

    Example: ottla export --bootstrap-server kafka:9092 --output exported.toml
    """
    from ottla.topic_files import exporting, formatting

    if json and output:
        raise typer.BadParameter("`ottla apply` reads TOML, so redirect the JSON instead", param_hint="--output")
    try:
        properties = property_file(str(command_config)) if command_config else None
    except ArgumentTypeError as error:
        raise typer.BadParameter(str(error), param_hint="--command-config") from None
    source = context.get_parameter_source("client_config")
    if source is not None and source.name == "COMMANDLINE":
        if properties is not None:
            raise typer.BadParameter("--client-config also has a login: use one of them", param_hint="--command-config")
    elif bootstrap_server:
        # OTTLA_CLIENT_CONFIG has the password of another cluster.
        properties = properties or {}
    if output is not None:
        _confirm_overwrite(output)
    cluster = runner.run(_read_cluster(bootstrap, bootstrap_server, properties))
    file, notes = exporting.export(cluster)
    if json:
        reports.print_json({**formatting.to_tables(file), "notes": notes})
        return
    text = formatting.to_toml(file, notes)
    if output is None:
        sys.stdout.write(text)
    else:
        output.write_text(text, encoding="utf-8", newline="\n")
        echo(
            f"wrote {output}: {counted(len(file.topics), 'topic')}, {counted(len(file.acls), 'ACL')}, "
            f"{counted(len(file.quotas), 'quota')}"
        )
    if output is not None or not sys.stdout.isatty():
        for note in notes:
            echo(as_line(f"note: {note}"), err=True)


def _confirm_overwrite(file: Path) -> None:
    """Ask only at a terminal, because scripts export to the same file again and again."""
    must_ask = file.is_file() and sys.stdin.isatty() and sys.stderr.isatty()
    if must_ask and not typer.confirm(f"{file} already exists. Overwrite it?", err=True):
        exits.fail(f"{file} was not changed: choose another file with --output")


async def _read_cluster(bootstrap: str, kafka_bootstrap: str, properties: dict[str, str] | None) -> ClusterSnapshot:
    from ottla.client.kafka.admin import KafkaAdmin
    from ottla.topic_files import kafka_snapshot, ottla_snapshot

    if properties is not None:
        COMMAND_CONFIG.set(ClientConfig(security_properties(properties)))
    with waits.share_bar("reading") as on_progress:
        if kafka_bootstrap:
            try:
                with closing(KafkaAdmin(kafka_bootstrap)) as client:
                    return await kafka_snapshot.read_for_export(client, on_progress)
            except (AuthenticationError, NoBrokerError, TlsError) as error:
                exits.fail(f"{error}\nWith --bootstrap-server, TLS and the login are set in --command-config FILE.")
        async with Admin(bootstrap) as admin:
            return await ottla_snapshot.read_for_export(admin, on_progress)
