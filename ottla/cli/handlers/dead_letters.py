"""`ottla dead-letters`: shows, edits, redrives and discards dead letters."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from ottla.cli import exits, params, reports, runner, waits
from ottla.cli.completion import Group, topic_names
from ottla.cli.protobuf_values import MessageName, Proto, ProtoPath, chosen_values
from ottla.cli.terminal import echo
from ottla.cli.times import FORMATS, echo_time, time_ms
from ottla.common.commands import command_line
from ottla.common.concurrency import wait_for_event
from ottla.common.durations import DurationError, seconds
from ottla.common.stop_signals import on_stop_signal
from ottla.common.wording import counted
from ottla.errors import OttlaError
from ottla.retries.core.dead_letter_index import DeadLetterStatus
from ottla.retries.core.dead_letter_records import DeadLetterVerdict

if TYPE_CHECKING:
    from ottla.dead_letters.open_dead_letters import OpenDeadLetters
    from ottla.retries.core.dead_letter_index import DeadLetterEntry

app = typer.Typer(
    no_args_is_help=True,
    help="Show, edit, redrive and discard the records that the handlers of a group could not process.",
)

Number = Annotated[int, typer.Argument(metavar="NUMBER", help="The number from `ottla dead-letters list`.", min=0)]
Numbers = Annotated[
    list[int] | None,
    typer.Argument(metavar="NUMBER", help="Default: all open dead letters that match the options.", min=0),
]
Topic = Annotated[str, typer.Option("--topic", help="Only records of this topic.", autocompletion=topic_names)]
Key = Annotated[str, typer.Option("--key", help="Only records with this key.")]
Exception_ = Annotated[
    str, typer.Option("--exception", help="Only those whose exception contains this text in its name or message.")
]
Since = Annotated[
    str,
    typer.Option(
        "--since", help=f"Only those that became dead letters within a duration such as 2h, or after a time {FORMATS}."
    ),
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


@app.command(name="list")
def list_(
    group: Group,
    topic: Topic = "",
    key: Key = "",
    exception: Exception_ = "",
    since: Since = "",
    all_: Annotated[bool, typer.Option("--all", help="Also show redriven and discarded ones.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """List the open dead letters, oldest first, with their reasons.

    Example: ottla dead-letters list billing --exception Timeout
    """
    from ottla.cli.handlers import dead_letters_output
    from ottla.dead_letters.dead_letters import DeadLetters

    filters = _filter_arguments(topic, key, exception, since)
    if all_:
        filters["status"] = None

    async def work() -> list[DeadLetterEntry]:
        async with DeadLetters(group, bootstrap=bootstrap) as dead_letters:
            return await dead_letters.find(**filters)

    entries = runner.ask(work())
    if json:
        reports.print_json([dead_letters_output.facts(entry) for entry in entries])
    else:
        dead_letters_output.print_list(entries, with_status=all_)


@app.command()
def show(
    group: Group,
    number: Number,
    proto: Proto = None,
    proto_path: ProtoPath = None,
    message: MessageName = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show a dead letter: its origin, the handler's exception, and the record."""
    from ottla.cli.handlers import dead_letters_output
    from ottla.dead_letters.dead_letters import DeadLetters

    async def work() -> Any:
        async with DeadLetters(group, bootstrap=bootstrap) as dead_letters:
            return await dead_letters.dead_letter(number)

    protobuf = chosen_values(proto, proto_path, message)
    entry, dead_letter = runner.ask(work())
    decoded = msgspec.to_builtins(protobuf.as_fields(dead_letter.value, f"dead letter {number}")) if protobuf else {}
    if json:
        # A dead letter's own `message` is that of its exception.
        decoded.pop("message", None)
        reports.print_json(dead_letters_output.facts(entry, dead_letter) | decoded)
    else:
        value = msgspec.json.encode(decoded["value"]) if "message" in decoded else dead_letter.value
        echo("\n".join(dead_letters_output.format_entry(entry, dead_letter, value)))


@app.command()
def edit(
    group: Group,
    number: Number,
    value: Annotated[str | None, typer.Option("--value", help="The new value.")] = None,
    value_file: Annotated[
        Path | None, typer.Option("--value-file", help="A file that contains the new value.", exists=True)
    ] = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Change the value of a dead letter, for the next redrive. Opens $EDITOR unless an option gives the value.

    Example: ottla dead-letters edit billing 12 --value '{"customer": "anna", "amount": 3}'
    """
    from ottla.cli.handlers.editor import edit_value
    from ottla.dead_letters.dead_letters import DeadLetters

    if value is not None and value_file is not None:
        raise typer.BadParameter("use only one of --value and --value-file")
    given = value_file.read_bytes() if value_file else None if value is None else value.encode()

    async def work() -> bool:
        async with DeadLetters(group, bootstrap=bootstrap) as dead_letters:
            _, dead_letter = await dead_letters.dead_letter(number)
            new = edit_value(dead_letter.value) if given is None else given
            if new == dead_letter.value:
                return False
            await dead_letters.edit(number, new)
            return True

    changed = runner.run(work())
    reports.report(
        json,
        {"number": number, "changed": changed},
        f"dead letter {number} was changed; `{command_line('ottla dead-letters redrive {} {}', group, number)}`"
        " processes it again"
        if changed
        else f"dead letter {number} was not changed",
    )


@app.command()
def redrive(
    group: Group,
    number: Numbers = None,
    topic: Topic = "",
    key: Key = "",
    exception: Exception_ = "",
    since: Since = "",
    every: Annotated[
        str, typer.Option("--every", metavar="10m", help="Repeat at this interval until stopped, without confirmation.")
    ] = "",
    yes: Yes = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Send dead letters to their handler once more.

    Dead letters with the same key stay in order, and newer records with that key wait for them.

    Examples: ottla dead-letters redrive billing 12 15; ottla dead-letters redrive billing --exception Timeout
    """
    filters = _filter_arguments(topic, key, exception, since)
    if every:
        if number or json:
            raise typer.BadParameter("--every cannot be combined with numbers or --json")
        every_s = params.duration_s(every)
        if every_s < 1:
            raise typer.BadParameter(f"{every} is shorter than a second", param_hint="--every")
        runner.run(_redrive_periodically(group, bootstrap, filters, every_s))
        return
    count = runner.run(_decide(DeadLetterVerdict.REDRIVEN, group, bootstrap, number, filters, yes=yes))
    reports.report(json, {"redriven": count}, f"{counted(count, 'dead letter')} of group {group} redriven")


@app.command()
def discard(
    group: Group,
    number: Numbers = None,
    topic: Topic = "",
    key: Key = "",
    exception: Exception_ = "",
    since: Since = "",
    yes: Yes = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Discard dead letters. Records that wait for them are then processed.

    Example: ottla dead-letters discard billing --topic orders --since 2026-11-23
    """
    filters = _filter_arguments(topic, key, exception, since)
    count = runner.run(_decide(DeadLetterVerdict.DISCARDED, group, bootstrap, number, filters, yes=yes))
    reports.report(json, {"discarded": count}, f"{counted(count, 'dead letter')} of group {group} discarded")


async def _decide(
    verdict: DeadLetterVerdict,
    group: str,
    bootstrap: str,
    numbers: Sequence[int] | None,
    filters: Mapping[str, Any],
    *,
    yes: bool,
) -> int:
    """Redrive or discard dead letters, and return their number."""
    from ottla.dead_letters.dead_letters import DeadLetters

    if numbers and filters:
        raise typer.BadParameter("use either numbers or filter options")
    _echo_since(filters)
    async with DeadLetters(group, bootstrap=bootstrap) as dead_letters:
        entries = await _named(dead_letters, numbers) if numbers else await dead_letters.find(**filters)
        is_discarded = bool(entries) and verdict is not DeadLetterVerdict.REDRIVEN
        if (len(entries) > 1 and not yes) or (is_discarded and exits.may_ask(yes=yes)):
            _confirm(verdict, group, entries)
        with waits.progress_bar(verdict.value, len(entries)) as progress:
            if verdict is DeadLetterVerdict.REDRIVEN:
                return await dead_letters.redrive(entries, progress)
            return await dead_letters.discard(entries, progress)


async def _named(dead_letters: OpenDeadLetters, numbers: Sequence[int]) -> list[DeadLetterEntry]:
    entries = [(await dead_letters.dead_letter(number))[0] for number in numbers]
    for entry in entries:
        if entry.status is not DeadLetterStatus.WAITING:
            echo(f"ottla: dead letter {entry.number} was already {entry.status.value}", err=True)
    return [entry for entry in entries if entry.status is DeadLetterStatus.WAITING]


def _confirm(verdict: DeadLetterVerdict, group: str, entries: Sequence[DeadLetterEntry]) -> None:
    topics = ", ".join(sorted({entry.origin.topic for entry in entries}))
    what = "will be processed again" if verdict is DeadLetterVerdict.REDRIVEN else "will be discarded"
    echo(f"{counted(len(entries), 'dead letter')} of group {group}, from {topics}, {what}.", err=True)
    exits.fail_unless_confirmed()


async def _redrive_periodically(group: str, bootstrap: str, filters: Mapping[str, Any], every_s: float) -> None:
    """Redrive repeatedly until SIGTERM or Ctrl-C. Errors of the cluster are retried at the next interval."""
    from ottla.dead_letters.dead_letters import DeadLetters

    _echo_since(filters)
    stopped = asyncio.Event()
    with on_stop_signal(stopped.set, later=stopped.set):
        async with DeadLetters(group, bootstrap=bootstrap) as dead_letters:
            while not stopped.is_set():
                try:
                    count = await dead_letters.redrive(await dead_letters.find(**filters))
                except OttlaError as error:
                    echo(f"ottla: {error}", err=True)
                else:
                    echo(f"{datetime.now().astimezone():%Y-%m-%dT%H:%M:%S} {counted(count, 'dead letter')} redriven")
                await wait_for_event(stopped, every_s)


def _filter_arguments(topic: str, key: str, exception: str, since: str) -> dict[str, Any]:
    """Return the filter arguments of `OpenDeadLetters.find`, without those that were not given."""
    filters: dict[str, Any] = {"topic": topic, "key": key, "exception": exception}
    if since:
        filters["since"] = _time(since)
    return {name: value for name, value in filters.items() if value}


def _echo_since(filters: Mapping[str, Any]) -> None:
    if "since" in filters:
        echo_time("--since", round(filters["since"].timestamp() * 1000))


def _time(text: str) -> datetime:
    with suppress(DurationError):
        return datetime.now(UTC) - timedelta(seconds=seconds(text, "--since"))
    return datetime.fromtimestamp(time_ms(text, "--since") / 1000, UTC)
