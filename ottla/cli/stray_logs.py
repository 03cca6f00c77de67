"""`ottla stray-logs`: lists, restores and deletes records that the nodes have set aside."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.common.commands import command_line
from ottla.common.wording import counted, human_size, named_nodes

if TYPE_CHECKING:
    from ottla.client.stray_logs import StrayLogCopy, StrayLogSurvey

app = typer.Typer(
    no_args_is_help=True,
    help="List, restore and delete records that were set aside after a recovery or an unclean election.",
)

Topic = Annotated[str, typer.Argument(metavar="TOPIC", help="The topic to which the logs belonged.")]
TopicId = Annotated[str, typer.Option("--topic-id", help="The topic's id, if several topics had that name.")]


@app.command(name="list")
def list_(bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Show the stray logs of all nodes.

    A node sets records aside after `ottla quorum recover`, an unclean election, or a restore from an older copy: a
    whole log if the metadata lacks its partition, or the records that it had to truncate because the leader lacks them.
    """
    survey = _survey(bootstrap)
    if json:
        reports.print_json([_facts(copy) for copy in survey.copies])
        return
    if not survey.copies:
        echo("there are no stray logs", err=True)
        return
    reports.print_table(
        ["TOPIC", "PARTITION", "NODE", "KIND", "RECORDS", "SIZE", "PROBLEM"],
        [
            [
                copy.log.topic,
                copy.log.partition,
                copy.node_id,
                "truncated" if copy.log.truncated else "whole",
                copy.log.log_end_offset - copy.log.log_start_offset,
                human_size(copy.log.size_bytes),
                copy.log.error or None,
            ]
            for copy in survey.copies
        ],
    )


@app.command()
def restore(
    topic: Topic,
    into: Annotated[str, typer.Option("--into", metavar="TOPIC", help="Restore into another topic.")] = "",
    append: Annotated[bool, typer.Option("--append", help="Append to a topic that already has records.")] = False,
    partial: Annotated[
        bool, typer.Option("--partial", help="Restore even if nodes that may have more records do not respond.")
    ] = False,
    topic_id: TopicId = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Publish the records of a topic's stray logs again, to their original partitions.

    Creates the topic if it does not exist, with the cluster's default settings; create it first if it needs others.
    Records keep their order, keys, headers and timestamps, and get new offsets. A record that several nodes have is
    published once. The stray logs remain until you delete them.
    """
    from ottla.client.stray_logs import restore_stray_logs

    survey = _survey(bootstrap)
    if survey.silent and not partial:
        exits.fail(
            f"{named_nodes(survey.silent, 'does', 'do')} not respond and may have more of {topic}: start all nodes, "
            "or add --partial"
        )
    copies = _of_topic(survey, topic, topic_id)
    target = into or topic
    count = runner.run(restore_stray_logs(bootstrap, copies, target, append=append))
    reports.report(
        json,
        {"topic": topic, "into": target, "records": count},
        f"restored {counted(count, 'record')} to {target}; `{command_line('ottla stray-logs delete {}', topic)}`"
        " deletes their stray logs",
    )


@app.command()
def delete(
    topic: Topic,
    topic_id: TopicId = "",
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Permanently delete a topic's stray logs on all nodes. An existing topic with that name is not affected."""
    copies = _of_topic(_survey(bootstrap), topic, topic_id)
    if not yes and not typer.confirm(
        f"Delete {counted(len(copies), 'stray log')} of {topic}, including the records?", err=True
    ):
        raise typer.Exit(1)

    async def work(admin: Admin) -> None:
        for copy in copies:
            await admin.delete_stray_log(copy.node_id, copy.log.folder)

    runner.run_admin(bootstrap, work)
    reports.report(json, [_facts(copy) for copy in copies], f"deleted {counted(len(copies), 'stray log')} of {topic}")


def _survey(bootstrap: str) -> StrayLogSurvey:
    from ottla.client.stray_logs import find_stray_logs

    survey = runner.ask_admin(bootstrap, find_stray_logs)
    if survey.silent:
        echo(f"ottla: no response from {named_nodes(survey.silent)}: some stray logs may not be listed", err=True)
    return survey


def _of_topic(survey: StrayLogSurvey, topic: str, topic_id: str) -> Sequence[StrayLogCopy]:
    copies = [copy for copy in survey.copies if copy.log.topic == topic and topic_id in ("", copy.log.topic_id)]
    if not copies:
        exits.fail(f"there are no stray logs of {topic}; `ottla stray-logs list` shows all")
    ids = sorted({copy.log.topic_id for copy in copies})
    if len(ids) > 1:
        exits.fail(f"{len(ids)} topics had the name {topic}: choose one with --topic-id, {' or '.join(ids)}")
    return copies


def _facts(copy: StrayLogCopy) -> dict[str, Any]:
    log = copy.log
    return {
        "topic": log.topic,
        "partition": log.partition,
        "node_id": copy.node_id,
        "records": log.log_end_offset - log.log_start_offset,
        "size_bytes": log.size_bytes,
        "truncated": log.truncated,
        "start_offset": log.log_start_offset,
        "topic_id": log.topic_id,
        "folder": log.folder,
        "error": log.error,
    }
