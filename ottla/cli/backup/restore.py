"""`ottla restore`: fills an empty cluster from a backup, or brings one topic back."""

import sys
from collections.abc import Iterator, Sequence
from typing import Annotated

import typer

from ottla.cli import exits, params, reports, runner, waits
from ottla.cli.backup import output
from ottla.cli.backup.commands import At, ClusterId, Source
from ottla.cli.terminal import as_line, echo
from ottla.cli.times import echo_time
from ottla.client.admin import Admin
from ottla.client.errors import BrokerError
from ottla.errors import ErrorCode
from ottla.v1.admin_pb2 import RestorePoint

PROGRESS_HINT = "`ottla backup status --wait` shows its progress"
Partial = Annotated[
    bool | None,
    typer.Option(
        "--partial/--complete",
        help="If the newest restore point is partial, whether to use it or the newest complete one.",
        show_default=False,
    ),
]
KeepInStore = Annotated[
    bool,
    typer.Option(
        "--keep-in-store",
        help="Serve records from the object store without downloading them. The store then has the only copy.",
    ),
]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Check and describe the restore, but change nothing.")]
AllowInsecure = Annotated[
    bool,
    typer.Option(
        "--allow-insecure",
        help="Restore the backup of a cluster that checked ACLs into one that does not, where anybody can read it.",
    ),
]


def restore(
    url: Source = "",
    at_ms: At = None,
    cluster_id: ClusterId = "",
    topic: Annotated[
        str | None, typer.Option(metavar="NAME", help="Only this topic, from the newest restore point that has it.")
    ] = None,
    new_name: Annotated[str, typer.Option("--as", metavar="NAME", help="Restore the topic under this name.")] = "",
    topic_id: Annotated[str, typer.Option(metavar="ID", help="Which topic to restore, if several had that name.")] = "",
    partial: Partial = None,
    keep_in_store: KeepInStore = False,
    allow_insecure: AllowInsecure = False,
    dry_run: DryRun = False,
    no_wait: Annotated[bool, typer.Option("--no-wait", help="Return as soon as the topics exist.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Restore a backup into an empty cluster, or restore one topic into a running cluster.

    Records keep their offsets, and the source is only read. A partition that is not tiered becomes available once it is
    downloaded. The command waits until the cluster no longer depends on the source. After an interruption,
    run it again.

    Examples: ottla restore --from s3://backups/prod; ottla restore --topic orders --as orders-old --at 2026-11-23T12:00
    """
    if not topic and (new_name or topic_id or topic is not None):
        raise typer.BadParameter("give the name of the topic to restore", param_hint="--topic")
    if at_ms is not None:
        echo_time("--at", at_ms)
    if topic and not topic_id and at_ms is None and not json and sys.stdin.isatty():
        topic_id = _ask_for_topic(bootstrap, url, cluster_id, topic)

    async def work(admin: Admin) -> None:
        try:
            with waits.waiting("reading the restore point"):
                reply = await admin.restore(
                    url,
                    cluster_id=cluster_id,
                    at_ms=at_ms,
                    topic=topic or "",
                    new_name=new_name,
                    validate_only=dry_run,
                    topic_id=topic_id,
                    partial=partial,
                    keep_in_store=keep_in_store,
                    allow_insecure=allow_insecure,
                )
        except BrokerError as error:
            if topic and error.code == ErrorCode.TOPIC_ALREADY_EXISTS:
                exits.fail(f"{error}. If an interrupted restore has created it, that continues: {PROGRESS_HINT}")
            raise
        point = reply.restore_point
        notes = [*reply.notes, *_consequences(output.exact_time(point.time_ms), is_topic=bool(topic))]
        facts = {"restore_point": output.point_json(point), "dry_run": dry_run, "notes": notes, "status": None}
        if not json:
            action = (
                f"{'Would restore' if dry_run else 'Restoring'} {new_name or topic or f'cluster {point.cluster_id}'}"
            )
            echo(f"{action} from {output.point_text(point)}.")
            for note in notes:
                echo(as_line(f"- {note}"))
        if dry_run or no_wait:
            reports.report(json, facts, "Nothing was changed." if dry_run else f"Still restoring: {PROGRESS_HINT}.")
            return
        status = await output.follow_restore(admin, json=json)
        is_own_backup = point.cluster_id == (await admin.describe_cluster()).cluster_id
        lines = [] if is_own_backup else [output.dependence_text(status)]
        reports.report(json, facts | {"status": output.status_json(status)}, *lines)

    runner.run_admin(bootstrap, work)


def _ask_for_topic(bootstrap: str, url: str, cluster_id: str, topic: str) -> str:
    """Return the id of the topic to restore, or "" if there is no choice."""

    async def work(admin: Admin) -> Sequence[RestorePoint]:
        source_id = cluster_id or ("" if url else (await admin.describe_cluster()).cluster_id)
        return (await admin.restore_points(url, cluster_id=source_id, topic=topic)).restore_points

    with waits.waiting("reading the restore points"):
        points = runner.run_admin(bootstrap, work)
    if len(points) < 2 or len({point.cluster_id for point in points}) > 1:
        return ""
    echo(f"Several topics had the name {topic}, the earliest first:")
    for number, point in enumerate(points, 1):
        echo(f"{number}: last in {output.point_text(point)}")
    while not 1 <= (number := int(typer.prompt("Which one should be restored", type=int))) <= len(points):
        echo(f"Give a number from 1 to {len(points)}.", err=True)
    return points[number - 1].topic_id


def _consequences(time: str, *, is_topic: bool) -> Iterator[str]:
    yield f"Not restored: what was written after {time}, and transactions that were open then."
    yield "New records get the offsets of those records again. Correct offsets that applications store themselves."
    yield "The retention time of the restored records counts from now."
    if is_topic:
        yield "Group offsets are not restored with one topic. Set them, then restart its producers and consumers."
    else:
        yield "Groups continue at their offsets of that time, so they may process records again."
        yield "Restart all producers, consumers and handlers. Transactional ids are not restored: they register again."
