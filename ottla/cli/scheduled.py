"""`ottla scheduled`: schedules, lists and cancels records that wait for their time."""

import os
import re
from datetime import UTC, datetime
from typing import Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.completion import Topic
from ottla.cli.terminal import as_line, echo
from ottla.cli.times import FORMATS, echo_time, local_time, time_ms
from ottla.client.admin import Admin
from ottla.client.json_records import scheduled_fields
from ottla.client.maintenance.scheduled_counts import scheduled_counts
from ottla.common.wording import counted
from ottla.v1 import messaging_pb2 as pb

PAGE_SIZE = 500
SHOWN_CHARS = 60
LIKE_AN_ID = re.compile(r"[0-9a-f]{16}/.|\d+-\d+-[0-9a-f]{16}-\d+$")
PREVIOUS = {
    pb.SCHEDULED_OUTCOME_CANCELLED: " It replaces the record that waited.",
    pb.SCHEDULED_OUTCOME_TOO_LATE: " The record that had this name is already due, and still appears.",
    pb.SCHEDULED_OUTCOME_UNCHANGED: " The schedule is unchanged.",
}

app = typer.Typer(no_args_is_help=True, help="Schedule, list and cancel records that wait for their time.")

Key = Annotated[str | None, typer.Option("--key", help="The key of the record.")]


@app.command(name="set")
def set_(
    topic: Topic,
    name: Annotated[str, typer.Argument(metavar="NAME", help="What waits under this name is replaced.")],
    value: Annotated[str, typer.Argument(metavar="VALUE", help="The value of the record.")],
    key: Key = None,
    delay: Annotated[str, typer.Option(metavar="DURATION", help="Publish it after a delay, such as 30m.")] = "",
    at: Annotated[str, typer.Option(metavar="TIME", help=f"Publish it at a time, {FORMATS}.")] = "",
    cron: Annotated[str, typer.Option(help="Publish it again and again, as in '0 6 * * MON-FRI'.")] = "",
    time_zone: Annotated[str, typer.Option(help="For --cron, as in Europe/Berlin. Default: UTC.")] = "",
    ttl: Annotated[str, typer.Option(metavar="DURATION", help="Workers skip it this long after it was due.")] = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Publish a record later, or again and again, under a name.

    Example: ottla scheduled set orders expire-4711 cancel --key 4711 --delay 30m
    """
    if sum(map(bool, (delay, at, cron))) != 1:
        raise typer.BadParameter("say when with exactly one of --delay, --at and --cron")
    deliver_at = None
    if at:
        echo_time("--at", at_ms := time_ms(at, "--at"))
        deliver_at = datetime.fromtimestamp(at_ms / 1000, UTC)
    delay_s, ttl_s = (params.duration_s(text) if text else None for text in (delay, ttl))
    scheduled = runner.ask_admin(
        bootstrap,
        lambda admin: admin.schedule(
            topic,
            name,
            os.fsencode(value),
            key=None if key is None else os.fsencode(key),
            deliver_at=deliver_at,
            delay=delay_s,
            cron=cron,
            time_zone=time_zone,
            ttl=ttl_s,
        ),
    )
    due_ms = scheduled.deliver_at.ToMilliseconds()
    facts = {"topic": topic, "name": name, "id": scheduled.id, "deliver_at_ms": due_ms}
    line = f"{name} is due {'next ' if cron else ''}at {local_time(due_ms)}.{PREVIOUS.get(scheduled.previous, '')}"
    reports.report(json, facts | {"previous": _outcome(scheduled.previous)}, as_line(line))


@app.command(name="list")
def list_(
    topic: Topic,
    key: Annotated[str | None, typer.Option("--key", help="Only records with this key.")] = None,
    name: Annotated[str, typer.Option("--name", help="Only records with this name.")] = "",
    limit: Annotated[int, typer.Option("--limit", "-n", min=1, help="Show at most this many records.")] = 100,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show the records that wait for a topic, the earliest first, and why any are held back.

    Example: ottla scheduled list orders --key 4711
    """

    async def work(admin: Admin) -> list[pb.ScheduledRecord]:
        records, token = list[pb.ScheduledRecord](), ""
        # One more shows whether the list is whole.
        while len(records) <= limit:
            size, wanted = min(limit + 1 - len(records), PAGE_SIZE), None if key is None else os.fsencode(key)
            page = await admin.list_scheduled(topic, key=wanted, name=name, page_size=size, page_token=token)
            records += page.records
            if not (token := page.next_page_token):
                break
        return records

    records = runner.ask_admin(bootstrap, work)
    rows = [scheduled_fields(record) for record in records[:limit]]
    if json:
        reports.print_json(rows)
    elif rows:
        reports.print_table(["DUE", "NAME", "REPEATS", "KEY", "VALUE", "ID"], [_row(row) for row in rows])
        for row in rows:
            if row["held_because"]:
                echo(as_line(f"{row['name'] or row['id']} is held back: {row['held_because']}"))
    else:
        echo(f"no {'such ' if key is not None or name else ''}record waits for {topic}", err=True)
    if len(records) > limit:
        echo(f"These are the first {limit}, and more wait: raise --limit.", err=True)


@app.command()
def cancel(
    topic: Topic,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The name of a record.", show_default=False)] = "",
    id_: Annotated[str, typer.Option("--id", help="An id from `ottla scheduled list`, instead of a name.")] = "",
    all_: Annotated[bool, typer.Option("--all", help="Everything that waits for the topic. It asks first.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Cancel scheduled records. The exit code is 1 if it is too late for one, which then still appears.

    Example: ottla scheduled cancel orders expire-4711
    """
    if sum(map(bool, (name, id_, all_))) != 1:
        raise typer.BadParameter("say what to cancel with exactly one of NAME, --id and --all")
    if all_ and not yes:
        counts = runner.ask_admin(bootstrap, lambda admin: scheduled_counts(admin, [topic]))
        for line in counts.sentences():
            echo(line, err=True)
        if counts.records(topic) != 0:
            exits.fail_unless_confirmed(f"cancelling everything for {topic}")
    answer = runner.ask_admin(bootstrap, lambda admin: admin.cancel_scheduled(topic, name, id_=id_, all_=all_))
    if answer.outcome == pb.SCHEDULED_OUTCOME_NOTHING_WAITS and LIKE_AN_ID.match(name):
        exits.fail(as_line(f"nothing waits under the name {name}, which looks like an id: put --id in front of it"))
    lines = [f"cancelled {counted(answer.cancelled, 'record')}"] if answer.cancelled else []
    if answer.too_late:
        lines.append(f"it is too late for {counted(answer.too_late, 'record')}, which may already be on the way")
    facts = {"topic": topic, "outcome": _outcome(answer.outcome), "cancelled": answer.cancelled}
    nothing = as_line(f"nothing waits for {topic}" if all_ else f"nothing waits as {name or id_}")
    reports.report(json, facts | {"too_late": answer.too_late}, *(lines or [nothing]))
    if answer.outcome == pb.SCHEDULED_OUTCOME_TOO_LATE:
        raise typer.Exit(1)


def _outcome(outcome: pb.ScheduledOutcome.ValueType) -> str:
    return pb.ScheduledOutcome.Name(outcome).removeprefix("SCHEDULED_OUTCOME_").lower()


def _row(row: dict[str, Any]) -> list[object]:
    repeats = f"{row['cron']} {row['time_zone']}" if row["cron"] else None
    content = ("(too large)",) * 2 if row["too_large"] else (_excerpt(row["key"]), _excerpt(row["value"]))
    return [local_time(row["deliver_at_ms"]), row["name"] or None, repeats, *content, row["id"]]


def _excerpt(data: str | dict[str, str] | None) -> str | None:
    text = f"base64:{data['base64']}" if isinstance(data, dict) else data
    return text if text is None or len(text) <= SHOWN_CHARS else f"{text[:SHOWN_CHARS]}…"
