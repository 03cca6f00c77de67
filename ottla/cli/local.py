"""`ottla local`: runs a cluster of processes on this machine, for example to try failover."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ottla.cli import exits, params, reports, runner, topic_files, waits
from ottla.common.commands import command_line
from ottla.common.platforms import require_node_support
from ottla.common.wording import counted

if TYPE_CHECKING:
    from ottla.local.cluster import LocalCluster

app = typer.Typer(
    no_args_is_help=True,
    callback=require_node_support,
    help="Run a cluster of processes on this machine, for example to try failover: "
    "`ottla local up`, `ottla local kill 1`, `ottla local status`.",
)

Dir = Annotated[Path, typer.Option("--dir", envvar="OTTLA_LOCAL_DIR", help="The cluster's directory.")]
DEFAULT_DIR = Path("ottla-data")
NodeId = Annotated[int, typer.Argument(metavar="NODE", help="The node's id, as shown by `ottla local status`.")]
Nodes = Annotated[int | None, typer.Option("--nodes", help="The number of nodes in a new cluster.", show_default="3")]
BasePort = Annotated[
    int | None,
    typer.Option(
        "--base-port",
        help="The base port of a new cluster. Node N listens on base + N for gRPC clients, base + 100 + N for other "
        "nodes, base + 200 + N for Kafka clients, and base + 300 + N for HTTP.",
        show_default="19090",
    ),
]
Settings = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="KEY=VALUE", help="A setting for all nodes of a new cluster. Can be repeated."),
]
Secure = Annotated[
    bool,
    typer.Option(
        "--secure",
        help="Give a new cluster TLS, logins, ACLs that deny by default, an audit log, and an admin with a random "
        "password. The admin's client configurations are written to DIR/clients.",
    ),
]


@app.command()
def init(
    directory: Dir = DEFAULT_DIR,
    nodes: Nodes = None,
    base_port: BasePort = None,
    set_: Settings = None,
    secure: Secure = False,
    json: params.Json = False,
) -> None:
    """Create the files of a new cluster without starting it."""
    cluster = _init_cluster(directory, nodes, base_port, set_, secure)
    reports.report(
        json,
        _cluster_json(cluster),
        *(f"wrote {node.config}" for node in cluster.nodes),
        f"start the cluster with `{_up_command(directory)}`",
    )


@app.command()
def up(
    directory: Dir = DEFAULT_DIR,
    nodes: Nodes = None,
    base_port: BasePort = None,
    set_: Settings = None,
    secure: Secure = False,
    backup: Annotated[
        bool, typer.Option("--backup", help="Write backups to DIR/backup, unless remote.storage.url is already set.")
    ] = False,
    topics: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Create any missing topics, ACLs and quotas from this file, which has the format of `ottla apply`.",
        ),
    ] = None,
    json: params.Json = False,
) -> None:
    """Start all nodes that are not running, and wait until they are ready. Creates the cluster if there is none."""
    from ottla.local.security_files import SecurityFiles

    create_topics = topic_files.creator(topics) if topics else None
    if any(directory.glob("node*.toml")):
        cluster = _cluster_in(directory)
        if nodes is not None or base_port is not None or set_:
            exits.fail(
                f"there is already a cluster in {directory}, and --nodes, --base-port and --set apply only to new "
                "clusters. Edit its node*.toml, delete the directory, or use another with --dir"
            )
        if secure and not cluster.is_secure:
            exits.fail(
                f"the cluster in {directory} was created without --secure, which is only for new ones. Delete the "
                f"directory, or use another with --dir"
            )
        if cluster.is_secure:
            SecurityFiles(directory).hide_from_git()
    else:
        cluster = _init_cluster(directory, nodes, base_port, set_, secure)
    with waits.waiting(f"starting {counted(len(cluster.nodes), 'node')}"):
        runner.run(cluster.up(cluster.start_stopped()))
        url = runner.run(cluster.enable_backup()) if backup else ""
        facts, lines = create_topics(cluster) if create_topics else ({}, [])
    reports.report(
        json,
        _cluster_json(cluster) | ({"backup": url} if backup else {}) | facts,
        f"{counted(len(cluster.nodes), 'node is', 'nodes are')} up; --bootstrap {cluster.bootstrap}\n"
        f"Kafka clients: {','.join(node.kafka for node in cluster.nodes)}",
        *_http_lines(cluster),
        *([f"Backup: {url}"] if backup else []),
        *_logins(cluster),
        *lines,
    )


@app.command()
def start(node: NodeId, directory: Dir = DEFAULT_DIR, json: params.Json = False) -> None:
    """Start one node and wait until it is ready."""
    cluster = _cluster_in(directory)
    pid = cluster.start(node)
    with waits.waiting(f"starting node {node}"):
        runner.run(cluster.wait_serving([node]))
    reports.report(json, _state(node, pid, "running"), f"node {node} is up (process {pid})")


@app.command()
def kill(node: NodeId, directory: Dir = DEFAULT_DIR, json: params.Json = False) -> None:
    """Kill a node with SIGKILL, to simulate a crash."""
    pid = _cluster_in(directory).kill(node)
    reports.report(json, _state(node, pid, "stopped"), f"node {node} killed (process {pid})")


@app.command()
def pause(node: NodeId, directory: Dir = DEFAULT_DIR, json: params.Json = False) -> None:
    """Pause a node with SIGSTOP: its connections stay open, but it does not respond."""
    pid = _cluster_in(directory).pause(node)
    reports.report(json, _state(node, pid, "paused"), f"node {node} paused (process {pid})")


@app.command()
def resume(node: NodeId, directory: Dir = DEFAULT_DIR, json: params.Json = False) -> None:
    """Resume a paused node."""
    pid = _cluster_in(directory).resume(node)
    reports.report(json, _state(node, pid, "running"), f"node {node} resumed (process {pid})")


@app.command()
def stop(node: NodeId, directory: Dir = DEFAULT_DIR, json: params.Json = False) -> None:
    """Stop a node gracefully with SIGTERM. It hands over leadership first, so clients barely notice."""
    with waits.waiting(f"stopping node {node}"):
        pid = _cluster_in(directory).stop(node)
    reports.report(json, _state(node, pid, "stopped"), f"node {node} stopped (process {pid})")


@app.command()
def status(directory: Dir = DEFAULT_DIR, json: params.Json = False) -> None:
    """Show the state of every node, and whether it is a leader or follower in the metadata quorum."""
    cluster = _cluster_in(directory)
    rows = runner.run(cluster.status())
    if json:
        reports.print_json([row._asdict() for row in rows])
        return
    reports.print_table(
        ["NODE", "PID", "STATE", "ROLE", "GRPC", "KAFKA"],
        [(row.node_id, row.pid, row.state, row.role, row.grpc, row.kafka) for row in rows],
    )


@app.command()
def down(directory: Dir = DEFAULT_DIR, json: params.Json = False) -> None:
    """Stop all nodes. Their data is kept for the next `ottla local up`."""
    with waits.waiting("stopping"):
        stopped = _cluster_in(directory).down()
    named = ", ".join(f"node {node}" for node in stopped)
    reports.report(json, {"stopped": stopped}, f"stopped {named}" if stopped else "no node was running")


def _cluster_in(directory: Path) -> LocalCluster:
    from ottla.local.cluster import LocalCluster

    return LocalCluster(directory)


def _init_cluster(
    directory: Path, nodes: int | None, base_port: int | None, set_: list[str] | None, secure: bool
) -> LocalCluster:
    from ottla.local.cluster import LocalCluster

    settings = params.parse_assignments("--set", set_ or [])
    return LocalCluster.init(
        directory,
        nodes=3 if nodes is None else nodes,
        base_port=19090 if base_port is None else base_port,
        settings=settings,
        secure=secure,
    )


def _cluster_json(cluster: LocalCluster) -> dict[str, Any]:
    return {
        "dir": str(cluster.folder),
        "bootstrap": cluster.bootstrap,
        **({"client_config": str(cluster.security.admin_file)} if cluster.is_secure else {}),
        "nodes": [
            {
                "node_id": node.node_id,
                "grpc": node.grpc,
                "kafka": node.kafka,
                "http": node.http,
                "config": str(node.config),
            }
            for node in cluster.nodes
        ],
    }


def _http_lines(cluster: LocalCluster) -> list[str]:
    """Return the nodes' HTTP addresses. A node's file may set listeners without HTTP."""
    nodes = [node for node in cluster.nodes if node.http]
    lines = [f"Health: {','.join(node.http_url for node in nodes)} (/readyz)"] if nodes else []
    consoles = [node.http_url for node in nodes if str(node.settings().get("console.enable")).lower() != "false"]
    login = f" (user admin, password in {cluster.security.password_file})" if cluster.is_secure else ""
    return lines + [f"Console: {url}{login}" for url in consoles[:1]]


def _logins(cluster: LocalCluster) -> list[str]:
    from ottla.local.security_files import ADMIN, connection_hints

    if not cluster.is_secure:
        return []
    return [
        f"Clients need TLS and a login. Connect as {ADMIN}:",
        *connection_hints(cluster.security.clients, cluster.nodes[0].kafka),
    ]


def _state(node: int, pid: int, state: str) -> dict[str, Any]:
    return {"node_id": node, "pid": pid, "state": state}


def _up_command(directory: Path) -> str:
    return command_line("ottla local up --dir {}", [] if directory == DEFAULT_DIR else directory)
