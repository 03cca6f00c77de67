"""`ottla users recover` and `ottla acls recover`: restore access to a cluster through a node's data directory."""

from pathlib import Path
from typing import Annotated

import typer

from ottla.cli import params, reports
from ottla.cli.security.users import Generate, PasswordFile, UserName, read_password
from ottla.common.platforms import require_node_support

DATA_DIR = Path("ottla-data")
DataDir = Annotated[
    Path,
    typer.Option(
        "--data-dir", envvar=["OTTLA_LOG_DIRS", "OTTLA_LOG_DIR"], metavar="DIR", help="The log.dir of a running node."
    ),
]


def recover_user(
    name: UserName,
    password_file: PasswordFile = None,
    generate: Generate = False,
    data_dir: DataDir = DATA_DIR,
    json: params.Json = False,
) -> None:
    """Set a password without logging in, when that of the administrator is lost. An unknown user is created.

    Run it on the machine of a running node, as the owner of its data directory. The node writes it to the audit log.

    Example: ottla users recover admin --generate --data-dir /var/lib/ottla
    """
    require_node_support()
    from ottla.cluster.node.access.recovery_socket import ResetPassword, ask_node
    from ottla.cluster.security.authentication.passwords import password_changes

    if name.startswith("User:"):
        raise typer.BadParameter(f"a user's name is only what follows User:, here {name.removeprefix('User:')}")
    password = read_password(password_file, generate=generate)
    ask_node(data_dir, ResetPassword(password_changes(name, password)))
    shown = {"password": password} if generate else {}
    reports.report(
        json,
        {"name": name, **shown},
        f"set the password of {name}",
        *(f"password: {value}" for value in shown.values()),
    )


def recover_acls(
    principal: Annotated[
        str, typer.Option("--principal", metavar="User:NAME", help="The principal that regains access.")
    ],
    data_dir: DataDir = DATA_DIR,
    json: params.Json = False,
) -> None:
    """Let a principal change ACLs again, without logging in: allow it ALTER on the cluster, and remove the ACLs that
    deny it ALTER or DESCRIBE there. All other ACLs stay.

    Run it on the machine of a running node, as the owner of its data directory. The node writes it to the audit log.

    Example: ottla acls recover --principal User:anna --data-dir /var/lib/ottla
    """
    require_node_support()
    from ottla.cluster.node.access.recovery_socket import RestoreAccess, ask_node

    if not principal.startswith("User:") or principal in ("User:", "User:*"):
        raise typer.BadParameter("name one user, as User:NAME", param_hint="--principal")
    result = ask_node(data_dir, RestoreAccess(principal))
    lines = [*(f"added: {acl}" for acl in result.created), *(f"removed: {acl}" for acl in result.deleted)]
    reports.report(json, {"added": result.created, "removed": result.deleted}, *lines)
