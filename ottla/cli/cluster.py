"""`ottla cluster` and `ottla quorum`: show and change the cluster's nodes and voters."""

import asyncio
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ottla.cli import common
from ottla.cli.terminal import echo
from ottla.errors import OttlaError

if TYPE_CHECKING:
    from ottla.client.admin import Admin

ADVICE_S = 3.0
"""How long to wait for the data that recommendations need."""

cluster_app = typer.Typer(no_args_is_help=True, help="Show and change the cluster and its brokers.")
quorum_app = typer.Typer(no_args_is_help=True, help="Show and change the metadata quorum, which elects the controller.")

Node = Annotated[int, typer.Argument(metavar="NODE")]


@cluster_app.command(name="describe")
def describe_cluster(bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP, json: common.Json = False) -> None:
    """Show the cluster id, the controller and the brokers, grouped by host."""

    async def work() -> Any:
        from ottla.client.admin import Admin

        async with Admin(bootstrap) as admin:
            found = await admin.describe_cluster()
            return found, await _advice(admin, found)

    found, advice = common.ask(work())
    brokers = [
        {
            "node_id": each.node_id,
            "address": f"{each.host}:{each.port}",
            "host": each.broker_host,
            "rack": each.rack,
            "state": _state(each),
            "broker_epoch": each.broker_epoch,
            "clock_off_ms": each.clock_off_ms,
            "disk_full": each.disk_full,
            "degradations": [fault.description for fault in each.degradations],
            "version": each.version,
            "max_metadata_level": each.max_metadata_level,
        }
        for each in found.brokers
    ]
    if json:
        common.print_json(
            {
                "cluster_id": found.cluster_id,
                "controller_id": found.controller_id,
                "metadata_level": found.metadata_level,
                "unclean_leader_elections": found.unclean_leader_elections,
                "stale": found.stale,
                "brokers": brokers,
                "advice": advice,
            }
        )
        return
    _print_cluster(found, brokers)
    for each in advice:
        echo(each, err=True)


def _print_cluster(found: Any, brokers: Sequence[Mapping[str, Any]]) -> None:
    controller = found.controller_id if found.controller_id >= 0 else "none"
    echo(
        f"cluster {found.cluster_id}  controller {controller}  metadata level {found.metadata_level}  "
        f"unclean elections {found.unclean_leader_elections}"
    )
    columns = {
        "NODE": "node_id",
        "ADDRESS": "address",
        "RACK": "rack",
        "STATE": "state",
        "EPOCH": "broker_epoch",
        "VERSION": "version",
    }
    if any(broker["host"] for broker in brokers):
        columns = {"HOST": "host"} | columns
    common.print_table(
        list(columns),
        [
            ["-" if broker[key] == "" else broker[key] for key in columns.values()]
            for broker in sorted(brokers, key=lambda broker: broker["host"])
        ],
    )
    for each in brokers:
        if each["clock_off_ms"]:
            echo(_wrong_clock(each["node_id"], each["clock_off_ms"]), err=True)
    if found.controller_id < 0:
        echo(
            f"No controller: too few voters are up. These are the last states known to node {found.node_id}.", err=True
        )
    elif found.stale:
        echo(
            f"Only node {found.node_id} responds, and it cannot reach the controller. These are the last known states.",
            err=True,
        )


async def _advice(admin: "Admin", found: Any) -> list[str]:
    """Return no recommendations if the cluster has other problems or does not respond in time."""
    from ottla.cli.advice import growth_advice, host_advice, level_advice
    from ottla.client.maintenance.shared_hosts import hosts_of, placed_partitions, shared_host_warnings
    from ottla.v1 import admin_pb2

    if found.controller_id < 0 or found.stale:
        return []
    all_brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
    try:
        async with asyncio.timeout(ADVICE_S):
            configs = {each.name: each.value for each in await admin.configs(all_brokers)}
            topics = await admin.topics()
    except (TimeoutError, OttlaError):
        return []
    brokers, hosts, partitions = found.brokers, hosts_of(found.brokers), placed_partitions(topics)
    alive = hosts.count(broker.node_id for broker in brokers if not broker.fenced)
    return [
        *level_advice(found.metadata_level, [broker.max_metadata_level for broker in brokers]),
        *growth_advice(alive, configs, [len(partition.replicas) for partition in partitions]),
        *host_advice(len(brokers), hosts.count(broker.node_id for broker in brokers), configs),
        *shared_host_warnings(brokers, partitions),
    ]


def _wrong_clock(node_id: int, off_ms: int) -> str:
    by = timedelta(seconds=round(abs(off_ms) / 1000))
    side = "ahead of" if off_ms > 0 else "behind"
    return (
        f"The clock of node {node_id} is {by} {side} the others'; correct it. Until then the node uses the majority's "
        f"time, and deletes nothing because of its age."
    )


def _state(broker: Any) -> str:
    if broker.fenced:
        return "fenced"
    if broker.in_controlled_shutdown:
        return "stopping"
    if broker.degradations:
        return str(broker.degradations[0].reason).replace("_", " ")
    return "disk full" if broker.disk_full else "up"


@cluster_app.command(name="raise-level")
def raise_level(
    level: Annotated[int, typer.Argument(metavar="LEVEL")],
    bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP,
    json: common.Json = False,
) -> None:
    """Raise the metadata level after all nodes run a newer release. This cannot be undone."""

    async def work() -> int:
        from ottla.client.admin import Admin

        async with Admin(bootstrap) as admin:
            return await admin.update_metadata_level(level)

    reached = common.ask(work())
    common.report(json, {"metadata_level": reached}, f"the metadata level is now {reached}")


@quorum_app.command(name="describe")
def describe_quorum(bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP, json: common.Json = False) -> None:
    """Show the leader, the term, and the progress of each member."""

    async def work() -> Any:
        from ottla.client.admin import Admin

        async with Admin(bootstrap) as admin:
            return await admin.describe_quorum()

    found = common.ask(work())
    members = [
        {
            "node_id": each.node_id,
            "role": _role(each, found.leader_id),
            "match_index": each.match_index,
            "lag": each.lag,
            "last_contact_ms": each.last_contact_ms,
            "address": f"{each.host}:{each.port}",
        }
        for each in found.replicas
    ]
    names = ("leader_id", "term", "commit_index", "applied_index", "log_start_index", "log_end_index", "snapshot_index")
    facts = {name: getattr(found, name) for name in names}
    if json:
        common.print_json(facts | {"replicas": members})
        return
    echo(
        f"leader {found.leader_id if found.leader_id >= 0 else 'none'}  term {found.term}  "
        f"committed {found.commit_index}  log {found.log_start_index} to {found.log_end_index}  "
        f"snapshot at {found.snapshot_index}"
    )
    common.print_table(
        ["NODE", "ROLE", "MATCH INDEX", "LAG", "LAST CONTACT (MS)", "ADDRESS"],
        [[None if value == -1 else value for value in each.values()] for each in members],
    )


def _role(member: Any, leader_id: int) -> str:
    if member.node_id == leader_id:
        return "leader"
    return "voter" if member.voter else "learner"


@quorum_app.command()
def add(node: Node, bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP, json: common.Json = False) -> None:
    """Make a running node a voter. It must follow the metadata log (process.roles=broker)."""

    async def work() -> None:
        from ottla.client.admin import Admin

        async with Admin(bootstrap) as admin:
            await admin.add_voter(node)

    common.ask(work())
    common.report(json, {"node_id": node, "voter": True}, f"node {node} is now a voter")


@quorum_app.command()
def remove(node: Node, bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP, json: common.Json = False) -> None:
    """Remove a node from the quorum. It keeps its partition replicas."""

    async def work() -> None:
        from ottla.client.admin import Admin

        async with Admin(bootstrap) as admin:
            await admin.remove_voter(node)

    common.ask(work())
    common.report(json, {"node_id": node, "voter": False}, f"node {node} is no longer in the quorum")


@quorum_app.command()
def transfer(
    node: Annotated[int, typer.Argument(metavar="[NODE]", help="Default: the voter with the most complete log.")] = -1,
    bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP,
    json: common.Json = False,
) -> None:
    """Transfer the quorum's leadership to another voter."""

    async def work() -> int:
        from ottla.client.admin import Admin

        async with Admin(bootstrap) as admin:
            return await admin.transfer_quorum_leadership(node)

    leader = common.ask(work())
    common.report(json, {"leader_id": leader}, f"node {leader} now leads the quorum")
