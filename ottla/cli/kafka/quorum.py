"""`ottla kafka-metadata-quorum`: shows and changes the members of the metadata quorum."""

import argparse
import json
import time
from typing import Any

import typer

from ottla.cli.kafka.options import IGNORED, parser, perform
from ottla.cli.terminal import echo

NO_DIRECTORY = "A" * 22
"""Kafka's value for a missing directory id. Ottla identifies voters by node."""
COLUMNS = ("NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status")
LABEL = 24


def kafka_metadata_quorum(context: typer.Context) -> None:
    """Show the metadata quorum, and add or remove voters."""
    made = parser(
        "kafka-metadata-quorum",
        "Show the metadata quorum, and add or remove voters.",
        "--config",
        old_names=("--bootstrap-controller",),
    )
    verbs = made.add_subparsers(dest="verb", required=True)
    describe = verbs.add_parser("describe", allow_abbrev=False)
    describe.add_argument("--status", action="store_true")
    describe.add_argument("--replication", action="store_true")
    describe.add_argument("--human-readable", action="store_true")
    add = verbs.add_parser("add-controller", allow_abbrev=False)
    remove = verbs.add_parser("remove-controller", allow_abbrev=False)
    remove.add_argument("-i", "--controller-id", type=int, required=True)
    remove.add_argument("-d", "--controller-directory-id", default=NO_DIRECTORY, help=IGNORED)
    for each in (add, remove):
        each.add_argument("--dry-run", action="store_true")
    asked = made.parse_args(context.args)
    if asked.verb == "describe" and asked.status == asked.replication:
        made.error("describe needs either --status or --replication")
    if asked.verb == "add-controller":
        said = (asked.command_config or {}).get("node.id", "")
        if not said.isdecimal():
            made.error("add-controller needs --command-config with the node.id of the new voter")
        asked.controller_id = int(said)

    async def work(listeners: str) -> int:
        from ottla.client.admin import Admin

        async with Admin(listeners) as admin:
            if asked.verb != "describe":
                await _change(admin, asked)
            elif asked.status:
                await _status(admin)
            else:
                await _replication(admin, human=asked.human_readable)
        return 0

    perform(asked, work)


async def _change(admin: Any, asked: argparse.Namespace) -> None:
    node_id = asked.controller_id
    if asked.verb == "add-controller":
        if not asked.dry_run:
            await admin.add_voter(node_id)
        echo(f"{'DRY RUN of adding' if asked.dry_run else 'Added'} controller {node_id}")
        return
    if not asked.dry_run:
        await admin.remove_voter(node_id)
    done = "DRY RUN of removing " if asked.dry_run else "Removed "
    echo(f"{done} KRaft controller {node_id} with directory id {asked.controller_directory_id}")


async def _status(admin: Any) -> None:
    found = await admin.describe_quorum()
    lag = max((each.lag for each in found.replicas if each.voter), default=0)
    rows = {
        "ClusterId": (await admin.describe_cluster()).cluster_id,
        "LeaderId": found.leader_id,
        "LeaderEpoch": found.term,
        "HighWatermark": found.commit_index,
        "MaxFollowerLag": lag,
        "MaxFollowerLagTimeMs": -1 if lag else 0,
        "CurrentVoters": _members(found, voters=True),
        "CurrentObservers": _members(found, voters=False),
    }
    for name, value in rows.items():
        echo(f"{name}:".ljust(LABEL) + str(value))


def _members(found: Any, *, voters: bool) -> str:
    return json.dumps([{"id": each.node_id} for each in found.replicas if each.voter == voters])


async def _replication(admin: Any, *, human: bool) -> None:
    found = await admin.describe_quorum()
    now_ms = time.time_ns() // 1_000_000
    rows = [COLUMNS]
    for each in sorted(found.replicas, key=lambda each: (_rank(found, each), each.node_id)):
        heard = str(each.last_contact_ms)
        if each.last_contact_ms >= 0:
            heard = f"{heard} ms ago" if human else str(now_ms - each.last_contact_ms)
        status = ("Leader", "Follower", "Observer")[_rank(found, each)]
        up = heard if not each.lag else "-1"
        ids = str(each.node_id), NO_DIRECTORY
        rows.append((*ids, str(each.match_index), str(each.lag), heard, up, status))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = (cell.ljust(width) for cell, width in zip(row, widths, strict=True))
        echo("\t".join(cells) + "\t")


def _rank(found: Any, replica: Any) -> int:
    if replica.node_id == found.leader_id:
        return 0
    return 1 if replica.voter else 2
