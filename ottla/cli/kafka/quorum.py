"""`ottla kafka-metadata-quorum`: shows and changes the members of the metadata quorum."""

import argparse
import json
import time
from typing import Any

import typer

from ottla.cli.kafka.options import IGNORED, administer, tool_parser
from ottla.cli.terminal import echo
from ottla.client.admin import Admin

NO_DIRECTORY = "A" * 22
"""Kafka's value for a missing directory id. Ottla identifies voters by node."""
COLUMNS = ("NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status")
LABEL = 24


def kafka_metadata_quorum(context: typer.Context) -> None:
    """Show the metadata quorum, and add or remove voters."""
    parser = tool_parser(
        "kafka-metadata-quorum",
        "Show the metadata quorum, and add or remove voters.",
        "--config",
        old_names=("--bootstrap-controller",),
    )
    verbs = parser.add_subparsers(dest="verb", required=True)
    describe = verbs.add_parser("describe", allow_abbrev=False)
    describe.add_argument("--status", action="store_true")
    describe.add_argument("--replication", action="store_true")
    describe.add_argument("--human-readable", action="store_true")
    add = verbs.add_parser("add-controller", allow_abbrev=False)
    remove = verbs.add_parser("remove-controller", allow_abbrev=False)
    remove.add_argument("-i", "--controller-id", type=int, required=True)
    remove.add_argument("-d", "--controller-directory-id", default=NO_DIRECTORY, help=IGNORED)
    for subparser in (add, remove):
        subparser.add_argument("--dry-run", action="store_true")
    args = parser.parse_args(context.args)
    if args.verb == "describe" and args.status == args.replication:
        parser.error("describe needs either --status or --replication")
    if args.verb == "add-controller":
        node_id = (args.command_config or {}).get("node.id", "")
        if not node_id.isdecimal():
            parser.error("add-controller needs --command-config with the node.id of the new voter")
        args.controller_id = int(node_id)

    async def work(admin: Admin) -> None:
        if args.verb != "describe":
            await _change(admin, args)
        elif args.status:
            await _status(admin)
        else:
            await _replication(admin, human=args.human_readable)

    administer(args, work)


async def _change(admin: Admin, args: argparse.Namespace) -> None:
    node_id = args.controller_id
    if args.verb == "add-controller":
        if not args.dry_run:
            await admin.add_voter(node_id)
        echo(f"{'DRY RUN of adding' if args.dry_run else 'Added'} controller {node_id}")
        return
    if not args.dry_run:
        await admin.remove_voter(node_id)
    done = "DRY RUN of removing " if args.dry_run else "Removed "
    echo(f"{done} KRaft controller {node_id} with directory id {args.controller_directory_id}")


async def _status(admin: Admin) -> None:
    quorum = await admin.describe_quorum()
    lag = max((replica.lag for replica in quorum.replicas if replica.voter), default=0)
    rows = {
        "ClusterId": (await admin.describe_cluster()).cluster_id,
        "LeaderId": quorum.leader_id,
        "LeaderEpoch": quorum.term,
        "HighWatermark": quorum.commit_index,
        "MaxFollowerLag": lag,
        "MaxFollowerLagTimeMs": -1 if lag else 0,
        "CurrentVoters": _members(quorum, voters=True),
        "CurrentObservers": _members(quorum, voters=False),
    }
    for name, value in rows.items():
        echo(f"{name}:".ljust(LABEL) + str(value))


def _members(quorum: Any, *, voters: bool) -> str:
    return json.dumps([{"id": replica.node_id} for replica in quorum.replicas if replica.voter == voters])


async def _replication(admin: Admin, *, human: bool) -> None:
    quorum = await admin.describe_quorum()
    now_ms = time.time_ns() // 1_000_000
    rows = [COLUMNS]
    for replica in sorted(quorum.replicas, key=lambda replica: (_rank(quorum, replica), replica.node_id)):
        heard = str(replica.last_contact_ms)
        if replica.last_contact_ms >= 0:
            heard = f"{heard} ms ago" if human else str(now_ms - replica.last_contact_ms)
        status = ("Leader", "Follower", "Observer")[_rank(quorum, replica)]
        up = heard if not replica.lag else "-1"
        ids = str(replica.node_id), NO_DIRECTORY
        rows.append((*ids, str(replica.match_index), str(replica.lag), heard, up, status))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = (cell.ljust(width) for cell, width in zip(row, widths, strict=True))
        echo("\t".join(cells) + "\t")


def _rank(quorum: Any, replica: Any) -> int:
    if replica.node_id == quorum.leader_id:
        return 0
    return 1 if replica.voter else 2
