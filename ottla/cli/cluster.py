"""`ottla cluster` and `ottla quorum`: show and change the cluster's nodes and voters."""

import asyncio
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.common.wording import named_nodes
from ottla.errors import OttlaError
from ottla.v1 import admin_pb2

ADVICE_S = 3.0
"""How long to wait for the data that recommendations need."""

DEFAULTS = {
    "ottla": "Ottla's defaults: records and offsets stay unless a topic, the cluster or a node has a retention.",
    "kafka": "Kafka's defaults: records and the offsets of idle groups are deleted after seven days, unless you set "
    "another retention. `ottla cluster configs --set cluster.defaults=ottla` ends that.",
    None: "The cluster's defaults are unknown: `ottla cluster configs` says why.",
}

cluster_app = typer.Typer(no_args_is_help=True, help="Show and change the cluster and its brokers.")
quorum_app = typer.Typer(no_args_is_help=True, help="Show and change the metadata quorum, which elects the controller.")

Node = Annotated[int, typer.Argument(metavar="NODE")]


@cluster_app.command(name="describe")
def describe_cluster(bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Show the cluster id, the controller, the brokers grouped by host, and whose defaults the cluster has."""

    async def work(admin: Admin) -> Any:
        cluster = await admin.describe_cluster()
        configs = await _cluster_configs(admin)
        return cluster, configs, await _advice(admin, cluster, configs)

    cluster, configs, advice = runner.ask_admin(bootstrap, work)
    # A node of 0.5.0 does not know the key.
    defaults = configs.get("cluster.defaults", "kafka") if configs else None
    brokers = [
        {
            "node_id": broker.node_id,
            "address": f"{broker.host}:{broker.port}",
            "host": broker.broker_host,
            "rack": broker.rack,
            "state": _state(broker),
            "broker_epoch": broker.broker_epoch,
            "clock_off_ms": broker.clock_off_ms,
            "disk_full": broker.disk_full,
            "degradations": [fault.description for fault in broker.degradations],
            "version": broker.version,
            "max_metadata_level": broker.max_metadata_level,
        }
        for broker in cluster.brokers
    ]
    if json:
        reports.print_json(
            {
                "cluster_id": cluster.cluster_id,
                "controller_id": cluster.controller_id,
                "metadata_level": cluster.metadata_level,
                "defaults": defaults,
                "unclean_leader_elections": cluster.unclean_leader_elections,
                "stale": cluster.stale,
                "brokers": brokers,
                "advice": advice,
            }
        )
        return
    _print_cluster(cluster, brokers)
    echo(DEFAULTS[defaults])
    for recommendation in advice:
        echo(recommendation, err=True)


def _print_cluster(cluster: Any, brokers: Sequence[Mapping[str, Any]]) -> None:
    controller = cluster.controller_id if cluster.controller_id >= 0 else "none"
    echo(
        f"cluster {cluster.cluster_id}  controller {controller}  metadata level {cluster.metadata_level}  "
        f"unclean elections {cluster.unclean_leader_elections}"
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
    reports.print_table(
        list(columns),
        [
            ["-" if broker[key] == "" else broker[key] for key in columns.values()]
            for broker in sorted(brokers, key=lambda broker: broker["host"])
        ],
    )
    for broker in brokers:
        if broker["clock_off_ms"]:
            echo(_wrong_clock(broker["node_id"], broker["clock_off_ms"]), err=True)
    if cluster.controller_id < 0:
        echo(
            f"No controller: too few voters are up. These are the last states known to node {cluster.node_id}.",
            err=True,
        )
    elif cluster.stale:
        echo(
            f"Only node {cluster.node_id} responds, and it cannot reach the controller. "
            "These are the last known states.",
            err=True,
        )


async def _cluster_configs(admin: Admin) -> dict[str, str]:
    """Return the settings for all brokers, or none if the caller may not see them or they do not arrive in time."""
    all_brokers = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_BROKER)
    try:
        async with asyncio.timeout(ADVICE_S):
            return {entry.name: entry.value for entry in await admin.configs(all_brokers)}
    except TimeoutError, OttlaError:
        return {}


async def _advice(admin: Admin, cluster: Any, configs: Mapping[str, str]) -> list[str]:
    """Return no recommendations if the cluster has other problems or does not respond in time."""
    from ottla.cli.advice import growth_advice, host_advice, level_advice, retention_advice
    from ottla.client.maintenance.shared_hosts import hosts_of, placed_partitions, shared_host_warnings

    if cluster.controller_id < 0 or cluster.stale or not configs:
        return []
    try:
        async with asyncio.timeout(ADVICE_S):
            topics = await admin.topics()
    except TimeoutError, OttlaError:
        return []
    brokers, hosts, partitions = cluster.brokers, hosts_of(cluster.brokers), placed_partitions(topics)
    alive = hosts.count(broker.node_id for broker in brokers if not broker.fenced)
    return [
        *level_advice(cluster.metadata_level, [broker.max_metadata_level for broker in brokers]),
        *growth_advice(alive, configs, [len(partition.replicas) for partition in partitions]),
        *host_advice(len(brokers), hosts.count(broker.node_id for broker in brokers), configs),
        *shared_host_warnings(brokers, partitions),
        *retention_advice(configs, topics),
    ]


def _wrong_clock(node_id: int, off_ms: int) -> str:
    by = timedelta(seconds=round(abs(off_ms) / 1000))
    side = "ahead of" if off_ms > 0 else "behind"
    return (
        f"The clock of node {node_id} is {by} {side} the others'; correct it. Until then the node uses the majority's "
        "time, and does not delete any data based on age."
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
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only list the principals that would lose a right.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask if principals lose a right.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Raise the metadata level once all nodes have been upgraded. This cannot be undone.

    It first lists the principals that lose a right at that level, and then asks in a terminal.
    """
    from ottla.cli.security.lost_rights import lost_rights, report_lines

    lost = runner.ask_admin(bootstrap, lambda admin: lost_rights(admin, level))
    facts = {"lost_rights": [each._asdict() for each in lost]}
    if dry_run:
        _check_level(runner.ask_admin(bootstrap, lambda admin: admin.describe_cluster()), level)
        reports.report(json, facts, *(report_lines(lost) or ["no principal would lose a right"]))
        return
    for line in report_lines(lost):
        echo(line, err=True)
    if lost and exits.may_ask(yes=yes):
        exits.confirm(f"Raise the metadata level to {level}?", "nothing was changed")
    reached = runner.ask_admin(bootstrap, lambda admin: admin.update_metadata_level(level))
    reports.report(json, {"metadata_level": reached, **facts}, f"the metadata level is now {reached}")


def _check_level(cluster: admin_pb2.DescribeClusterResponse, level: int) -> None:
    """Exit if the controller would refuse. It cannot be asked: an older one would ignore "only validate", and raise."""
    if level < cluster.metadata_level:
        exits.fail(f"the metadata level {cluster.metadata_level} cannot be lowered to {level}")
    behind = [broker.node_id for broker in cluster.brokers if broker.max_metadata_level < level]
    if behind and level > cluster.metadata_level:
        exits.fail(
            f"{named_nodes(behind, 'does', 'do')} not support the metadata level {level}: upgrade all nodes first"
        )


@quorum_app.command(name="describe")
def describe_quorum(bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Show the leader, the term, and the progress of each member."""
    quorum = runner.ask_admin(bootstrap, lambda admin: admin.describe_quorum())
    members = [
        {
            "node_id": replica.node_id,
            "role": _role(replica, quorum.leader_id),
            "match_index": replica.match_index,
            "lag": replica.lag,
            "last_contact_ms": replica.last_contact_ms,
            "address": f"{replica.host}:{replica.port}",
        }
        for replica in quorum.replicas
    ]
    names = ("leader_id", "term", "commit_index", "applied_index", "log_start_index", "log_end_index", "snapshot_index")
    facts = {name: getattr(quorum, name) for name in names}
    if json:
        reports.print_json(facts | {"replicas": members})
        return
    echo(
        f"leader {quorum.leader_id if quorum.leader_id >= 0 else 'none'}  term {quorum.term}  "
        f"committed {quorum.commit_index}  log {quorum.log_start_index} to {quorum.log_end_index}  "
        f"snapshot at {quorum.snapshot_index}"
    )
    reports.print_table(
        ["NODE", "ROLE", "MATCH INDEX", "LAG", "LAST CONTACT (MS)", "ADDRESS"],
        [[None if value == -1 else value for value in member.values()] for member in members],
    )


def _role(member: Any, leader_id: int) -> str:
    if member.node_id == leader_id:
        return "leader"
    return "voter" if member.voter else "learner"


@quorum_app.command()
def add(node: Node, bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Make a running node a voter. It must follow the metadata log (process.roles=broker)."""
    runner.ask_admin(bootstrap, lambda admin: admin.add_voter(node))
    reports.report(json, {"node_id": node, "voter": True}, f"node {node} is now a voter")


@quorum_app.command()
def remove(node: Node, bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Remove a node from the quorum. It keeps its partition replicas."""
    runner.ask_admin(bootstrap, lambda admin: admin.remove_voter(node))
    reports.report(json, {"node_id": node, "voter": False}, f"node {node} is no longer in the quorum")


@quorum_app.command()
def transfer(
    node: Annotated[
        int, typer.Argument(metavar="NODE", help="The new leader. Default: the voter with the most complete log.")
    ] = -1,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Transfer the quorum's leadership to another voter."""
    leader = runner.ask_admin(bootstrap, lambda admin: admin.transfer_quorum_leadership(node))
    reports.report(json, {"leader_id": leader}, f"node {leader} now leads the quorum")
