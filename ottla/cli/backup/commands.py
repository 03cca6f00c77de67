"""`ottla backup`: shows, creates and verifies restore points."""

from collections.abc import Iterator
from typing import Annotated

import typer

from ottla.cli import exits, params, reports, runner, waits
from ottla.cli.backup import output
from ottla.cli.terminal import as_line, echo
from ottla.cli.times import time_ms
from ottla.client.admin import Admin
from ottla.common.clock import real_time
from ottla.common.wording import counted, human_size
from ottla.v1 import admin_pb2 as pb

app = typer.Typer(
    no_args_is_help=True,
    help="Show, create and verify restore points. The cluster writes them automatically if remote.storage.url is set.",
)

Source = Annotated[
    str,
    typer.Option(
        "--from",
        metavar="URL",
        help="The object store, such as s3://BUCKET/PREFIX or file:///FOLDER. The nodes read it, with their own "
        "credentials. Default: the cluster's remote.storage.url.",
    ),
]
At = Annotated[
    int | None,
    typer.Option(
        "--at",
        metavar="TIME",
        parser=lambda text: time_ms(text, "--at"),
        help="Ignore restore points after this time, such as 2026-11-23T12:00:00 (local time) or one from the list.",
    ),
]
ClusterId = Annotated[
    str, typer.Option(metavar="ID", help="The cluster that wrote the backup, if several clusters share the store.")
]


@app.command(name="status")
def show_status(
    wait: Annotated[bool, typer.Option("--wait", help="Wait for a running restore to finish first.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show the last restore point, the progress of a running restore, and any problems.

    Exit code 0 only if the newest restore point is recent and complete, all its objects were read back after their
    upload and were not missing in a recent listing of the store, and no node reports a problem.
    """
    status = runner.ask_admin(bootstrap, lambda admin: admin.backup_status())
    if wait:
        status = runner.run_admin(bootstrap, lambda admin: output.follow_restore(admin, json=json))
    reports.report(json, output.status_json(status), *_status_lines(status))
    problems = list(status.problems)
    if status.stale:
        problems.append("the controller is not responding, so this status may be stale")
    if status.overdue:
        problems.append("a restore point is overdue")
    if status.enabled and status.depends_on_source:
        problems.append("the backup needs objects in another store: wait until they are copied, with --wait")
    if not status.enabled:
        problems.append("this cluster has no backup: set remote.storage.url (docs/operations/backups.md)")
    _fail_for(problems)


def _status_lines(status: pb.DescribeBackupResponse) -> Iterator[str]:
    if status.enabled:
        last = output.exact_time(status.restore_point_ms) if status.restore_point_ms else "none yet"
        yield f"Object store: {status.url or 'hidden without ALTER on the cluster'}"
        yield f"Last restore point: {last} (one every {status.interval_ms / 1000:g} s)"
        age_s = max(real_time.time() - status.listed_ms / 1000, 0)
        yield f"Last listing of the store: {f'{age_s:.0f} s ago' if status.listed_ms else 'none yet'}"
        yield f"Uploaded records: {human_size(status.remote_bytes)}"
    if status.downloading_partitions:
        yield f"Restored partitions that are not available yet: {status.downloading_partitions}"
        yield f"Left to download: {human_size(status.download_bytes)}"
    if status.depends_on_source:
        yield output.dependence_text(status)


def _fail_for(problems: list[str]) -> None:
    for problem in problems:
        echo(as_line(f"ottla: {problem}"), err=True)
    if problems:
        raise typer.Exit(1)


@app.command(name="list")
def list_(
    url: Source = "",
    at_ms: At = None,
    cluster_id: ClusterId = "",
    topic: Annotated[
        str, typer.Option(metavar="NAME", help="List the topics that had this name, each with its last restore point.")
    ] = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """List the restore points in an object store, oldest first. They share most of their records."""
    reply = runner.ask_admin(
        bootstrap, lambda admin: admin.restore_points(url, cluster_id=cluster_id, at_ms=at_ms, topic=topic)
    )
    if json:
        reports.print_json([output.point_json(point) for point in reply.restore_points])
    elif topic:
        output.print_topics(reply.restore_points)
    else:
        rows = [
            (
                output.exact_time(point.time_ms),
                point.cluster_id,
                point.topics,
                point.partitions,
                human_size(point.size_bytes),
                output.point_state(point),
            )
            for point in reply.restore_points
        ]
        reports.print_table(["TIME", "CLUSTER", "TOPICS", "PARTITIONS", "SIZE", "STATE"], rows, "cut")
    if reply.omitted:
        echo(
            f"ottla: {counted(reply.omitted, 'older restore point is', 'older restore points are')} not shown: use "
            "--at",
            err=True,
        )


@app.command()
def create(
    timeout: Annotated[str, typer.Option(metavar="DURATION", help="How long the uploads may take.")] = "1m",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Write a restore point now, for example before a risky change. Exit code 1 if it is partial or damaged."""
    timeout_s = params.duration_s(timeout)
    with waits.waiting("uploading"):
        point = runner.run_admin(bootstrap, lambda admin: admin.create_restore_point(timeout_s))
    reports.report(json, output.point_json(point), f"created {output.point_text(point)}")
    if point.incomplete_partitions or point.damaged:
        _fail_for(["`ottla backup status` shows what is missing"])


@app.command()
def accept_loss(
    topic: Annotated[str, typer.Option(metavar="NAME", help="Only consider the losses of this topic.")] = "",
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show records that are missing from both the object store and the disks, and accept their loss if you confirm.

    Consumers, restores and copies then skip their offsets. Check first that the store is mounted and complete: a loss
    clears automatically when the missing objects reappear, but accepting it cannot be undone.
    """
    status = runner.ask_admin(bootstrap, lambda admin: admin.backup_status())
    if status.loss_count and not status.losses:
        exits.fail("to see and accept losses, a client needs ALTER on the cluster")
    losses = [loss for loss in status.losses if topic in ("", loss.topic)]
    for loss in losses:
        offsets = f"offsets {loss.first_offset} to {loss.last_offset}"
        unknown = "all records that only the store has; new records may get their offsets"
        echo(
            as_line(f"{loss.topic}-{loss.partition}: {offsets if loss.HasField('first_offset') else unknown}"), err=True
        )
    if losses and not yes and not typer.confirm("Give up these records for good?", err=True):
        raise typer.Exit(1)

    async def work(admin: Admin) -> None:
        for loss in losses:
            await admin.accept_remote_loss(loss)

    runner.run_admin(bootstrap, work)
    accepted = f"accepted {counted(len(losses), 'loss', 'losses')}"
    reports.report(
        json, [output.loss_json(loss) for loss in losses], accepted if losses else "there is no loss to accept"
    )
    if more := status.loss_count - len(status.losses):
        _fail_for([f"{counted(more, 'more loss was', 'more losses were')} not shown: run this again"])


@app.command()
def verify(
    url: Source = "",
    at_ms: At = None,
    cluster_id: ClusterId = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Have a node read back all records of the newest restore point and verify their checksums.

    Exit code 1 if an object is missing or damaged.
    """

    async def work(admin: Admin) -> tuple[pb.RestorePoint, list[str]]:
        source_id = cluster_id or ("" if url else (await admin.describe_cluster()).cluster_id)
        points = (await admin.restore_points(url, cluster_id=source_id, at_ms=at_ms)).restore_points
        if not points:
            exits.fail("there is no such restore point: check the store, and any --from, --at and --cluster-id")
        if len(clusters := sorted({point.cluster_id for point in points})) > 1:
            exits.fail(f"several clusters have backups there: choose one with --cluster-id: {', '.join(clusters)}")
        with waits.progress_bar("verifying", points[-1].size_bytes) as advance:
            return points[-1], await admin.verify_restore_point(points[-1].key, url, on_progress=advance)

    point, problems = runner.run_admin(bootstrap, work)
    # What was just read counts more than what was known: objects may have come back.
    point.ClearField("damaged")
    facts = {"restore_point": output.point_json(point) | {"damaged": bool(problems)}, "problems": problems}
    reports.report(json, facts, f"{output.point_text(point)} is {'damaged' if problems else 'intact'}")
    _fail_for(problems)
