"""`ottla quorum recover`: continues with one voter when the majority is permanently lost."""

import os
import socket
import sys
from pathlib import Path
from random import SystemRandom
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.terminal import echo
from ottla.common.platforms import require_node_support
from ottla.common.wording import counted

if TYPE_CHECKING:
    from ottla.kraft.recovery import Survivor

CHOICE = (
    "Compare all remaining nodes with --look, and recover the one with the highest term, then the highest entry. A "
    "node that stopped before the others lacks their newer records: these leave their topics and become stray logs."
)


def recover(
    config: Annotated[
        Path | None, typer.Option("--config", help="The node's configuration file, as for `ottla server`.")
    ] = None,
    set_: Annotated[
        list[str] | None, typer.Option("--set", metavar="KEY=VALUE", help="Override a setting, as for `ottla server`.")
    ] = None,
    look: Annotated[bool, typer.Option("--look", help="Only show the last entry of this node's metadata log.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    json: params.Json = False,
) -> None:
    """Make this stopped node the only voter, when a majority of the voters is permanently lost.

    Run it with --look on every remaining node, and recover the one with the highest term and, within that term, the
    highest entry: it ran longest. Start it, then the others: they join with an empty metadata log. Records that the
    new leaders lack are truncated there and kept as stray logs.

    Examples: ottla quorum recover --config node1.toml; docker compose run --rm node1 quorum recover
    """
    require_node_support()
    runner.run(_recover(config, set_ or [], look=look, yes=yes, json=json))


async def _recover(file: Path | None, assignments: list[str], *, look: bool, yes: bool, json: bool) -> None:
    from ottla.cluster.settings.endpoints import PEER, advertised
    from ottla.cluster.settings.node_config import load
    from ottla.kraft import recovery
    from ottla.kraft.store import RaftStore
    from ottla.storage.log_directory import LOCK_FILE
    from ottla.storage.real_disk import RealDisk

    settings = load(file, os.environ, assignments)
    folder = _folder(settings.log_dir)
    disk = RealDisk(folder)
    lock = disk.lock(LOCK_FILE)
    try:
        store = await RaftStore.open(disk, new_id=os.urandom(16))
        try:
            survivor = recovery.read_metadata(store)
            if not survivor.entry:
                exits.fail(f"the metadata log in {folder} is empty: the cluster cannot be recovered from it")
            _print_metadata(settings.node_id, survivor, json=json)
            echo(CHOICE, err=True)
            if look:
                return
            if not yes:
                _confirm(settings.node_id)
            address = advertised(settings, {}, socket.gethostname())[PEER].address
            await recovery.continue_as_only_voter(store, settings.node_id, address, SystemRandom())
        finally:
            await store.close()
    finally:
        lock.release_lock()
        disk.close()
    echo(
        f"node {settings.node_id} is now the only voter: start it, then the others, which join it automatically",
        err=json,
    )


def _folder(log_dir: str) -> Path:
    folder = Path(log_dir)
    if not folder.is_dir():
        exits.fail(f"there is no data directory {folder}: use this node's --config, or set its log.dir")
    return folder


def _print_metadata(node_id: int, survivor: Survivor, *, json: bool) -> None:
    voters = sorted(survivor.membership.voters)
    facts: dict[str, Any] = {
        "node_id": node_id,
        "cluster_id": survivor.image.cluster_id,
        "term": survivor.term,
        "entry": survivor.entry,
        "voters": voters,
        "topics": len(survivor.image.topics_by_id),
    }
    reports.report(
        json,
        facts,
        f"node {node_id} of cluster {survivor.image.cluster_id}: its metadata log goes to entry {survivor.entry} of "
        f"term {survivor.term}, with {counted(len(survivor.image.topics_by_id), 'topic')}; the voters were "
        f"{', '.join(map(str, voters))}",
    )


def _confirm(node_id: int) -> None:
    echo(
        "All later changes are lost: topics, settings and the states of replicas. Stop all remaining voters first.",
        err=True,
    )
    if not sys.stdin.isatty():
        exits.fail("this needs confirmation, and standard input is not a terminal; use --yes")
    if not typer.confirm(f"Continue with node {node_id} as the only voter?", err=True):
        raise typer.Exit(1)
