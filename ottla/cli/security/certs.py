"""`ottla certs`: creates, renews and shows the certificates of a cluster."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from ottla.cli import exits, params, reports
from ottla.common.node_ids import NODES_PER_HOST_MAX

app = typer.Typer(no_args_is_help=True, help="Create, renew and show TLS certificates. You do not need your own CA.")

FOLDER = Path("ottla-certs")
Folder = Annotated[Path, typer.Option("--dir", help="The folder with the CAs and certificates.")]
Days = Annotated[int, typer.Option(min=1, max=36_500, help="How long the certificates are valid.")]


@app.command()
def create(
    folder: Folder = FOLDER,
    nodes: Annotated[int, typer.Option(min=0, max=1000, help="Create certificates for nodes 1 to N.")] = 0,
    node: Annotated[
        list[int] | None, typer.Option(min=0, metavar="ID", help="Create certificates for this node. Can be repeated.")
    ] = None,
    nodes_per_host: Annotated[
        int,
        typer.Option(
            min=1,
            max=NODES_PER_HOST_MAX,
            help="Make each peer certificate valid for `ottla server --nodes` up to this number.",
        ),
    ] = 1,
    host: Annotated[
        list[str] | None,
        typer.Option(
            help="A name or address by which clients reach the nodes, besides loopback. {node} is the node's id. Can "
            "be repeated."
        ),
    ] = None,
    client: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Create a client certificate. Can be repeated.")
    ] = None,
    cluster: Annotated[str, typer.Option(help="The cluster's name in peer certificates. Default: ottla.")] = "",
    days: Days = 365,
    json: params.Json = False,
) -> None:
    """Create a CA for clients, a CA for peers, and certificates. Existing files are kept, so that the same command adds
    nodes and clients later.

    Example: ottla certs create --nodes 3 --host 'node{node}.example.org' --client admin
    """
    from ottla.certificates.certificate_folder import CertificateFolder

    node_ids = sorted({*range(1, nodes + 1), *(node or ())})
    if not node_ids and (host or not client):
        raise typer.BadParameter("give --nodes or --node" + ("" if host else ", or --client"))
    certificates = CertificateFolder(folder, days)
    certificates.create_authorities(cluster)
    for node_id in node_ids:
        certificates.create_node(node_id, [name.replace("{node}", str(node_id)) for name in host or ()], nodes_per_host)
    for name in client or ():
        certificates.create_client(name)
    lines = [f"wrote {path}" for path in certificates.written] or ["all files already exist"]
    if node_ids:
        lines.append(f"node {node_ids[0]} needs these settings, and listener.security.protocol.map:")
        lines += [f"  \"{key}\" = '{value}'" for key, value in certificates.node_settings(node_ids[0]).items()]
    settings = {str(node_id): certificates.node_settings(node_id) for node_id in node_ids}
    reports.report(json, {"written": list(map(str, certificates.written)), "settings": settings}, *lines)


@app.command()
def renew(
    folder: Folder = FOLDER,
    ca: Annotated[
        bool, typer.Option("--ca", help="Also extend both CAs, even if they would outlast the new certificates.")
    ] = False,
    days: Days = 365,
    json: params.Json = False,
) -> None:
    """Replace all keys and certificates of nodes and clients, including expired ones. Running nodes and clients use
    changed files within seconds.

    A CA is extended if it would expire before the new certificates. It keeps its key, so the files can be
    copied in any order.
    """
    from ottla.certificates.certificate_folder import CertificateFolder

    certificates = CertificateFolder(folder, days)
    certificates.renew_all(authorities=ca)
    reports.report(
        json, {"written": list(map(str, certificates.written))}, *(f"wrote {path}" for path in certificates.written)
    )


@app.command()
def show(
    file: Annotated[Path | None, typer.Argument(help="A PEM file to show instead of the folder.")] = None,
    folder: Folder = FOLDER,
    json: params.Json = False,
) -> None:
    """Show the names and the expiry of certificates. Exit code 1 if one has expired."""
    from ottla.certificates.certificate_folder import summarize_certificates

    summaries, now = summarize_certificates(file or folder), datetime.now(UTC)
    if json:
        reports.print_json(
            [
                {**summary._asdict(), "file": str(summary.file), "days_left": (summary.expires - now).days}
                for summary in summaries
            ]
        )
    else:
        rows = [
            (
                summary.file.name,
                f"{summary.expires:%Y-%m-%d}",
                (summary.expires - now).days,
                summary.subject,
                " ".join(summary.names),
            )
            for summary in summaries
        ]
        reports.print_table(("FILE", "EXPIRES", "DAYS LEFT", "SUBJECT", "NAMES"), rows, "cut")
    if expired := [summary.file.name for summary in summaries if summary.expires < now]:
        exits.fail(f"expired: {', '.join(expired)}")
