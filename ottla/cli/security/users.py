"""`ottla users`: creates, lists and deletes users with passwords, and changes their passwords."""

import io
import os
import re
import secrets
import sys
from pathlib import Path
from typing import Annotated, NamedTuple, cast

import typer

from ottla.certificates.secret_files import keep_out_of_git, write_private
from ottla.cli import exits, params, reports, runner
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.cluster_view import addresses_and_config
from ottla.client.errors import suppress_codes
from ottla.client.security.passwords import ITERATIONS_MAX, ITERATIONS_MIN, MECHANISMS, mechanism_name, scram_mechanism
from ottla.client.security.user_login import toml_text
from ottla.common.formats import LEVEL_9
from ottla.common.secret import Secret
from ottla.common.text_files import PASSWORD_BYTES_MAX, TextFileError, decode_text, read_text
from ottla.common.wording import named_nodes
from ottla.errors import ErrorCode

app = typer.Typer(no_args_is_help=True, help="Create, list and delete users, and change their passwords.")

PASSWORD_BYTES = 24

UserName = Annotated[str, typer.Argument(metavar="NAME", help="The user's name. In ACLs, its principal is User:NAME.")]
PasswordFile = Annotated[
    Path | None, typer.Option("--password-file", metavar="FILE", help="A file whose first line is the password.")
]
Generate = Annotated[bool, typer.Option("--generate", help="Generate a password, and print it.")]
SaveConfig = Annotated[
    Path | None,
    typer.Option(
        "--save-config",
        metavar="FILE",
        help="Write the user's client configuration, with the addresses and the CA that this command uses. Only you "
        "can read the file. The password is not printed.",
    ),
]


class _ConfigFile(NamedTuple):
    path: Path
    text: Secret


@app.command()
def create(
    name: UserName,
    password_file: PasswordFile = None,
    generate: Generate = False,
    save_config: SaveConfig = None,
    mechanism: Annotated[
        str, typer.Option("--mechanism", metavar="MECHANISM", help="SCRAM-SHA-256 or SCRAM-SHA-512. Default: both.")
    ] = "",
    iterations: Annotated[
        int,
        typer.Option(
            "--iterations",
            min=ITERATIONS_MIN,
            max=ITERATIONS_MAX,
            help="The number of iterations of the password hash.",
        ),
    ] = ITERATIONS_MIN,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Create a user. Without --password-file or --generate, this asks for the password, or reads standard input.

    Example: ottla users create anna --generate --save-config anna.toml
    """
    if name.startswith("User:"):
        raise typer.BadParameter(f"a user's name is only what follows User:, here {name.removeprefix('User:')}")
    try:
        mechanisms = [mechanism_name(scram_mechanism(mechanism))] if mechanism else list(MECHANISMS)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--mechanism") from None
    password = read_password(password_file, generate=generate)
    config = _client_config(name, password, bootstrap, save_config, mechanisms[0] if mechanism else "")

    async def work(admin: Admin) -> None:
        with suppress_codes(ErrorCode.RESOURCE_NOT_FOUND):
            await admin.users([name])
            exits.fail(f"user {name!r} already exists: use rotate to change its password")
        await admin.set_password(name, password, mechanisms=mechanisms, iterations=iterations)

    runner.ask_admin(bootstrap, work)
    _report(name, f"created user {name}", password if generate else None, config, json=json)


@app.command()
def rotate(
    name: UserName,
    password_file: PasswordFile = None,
    generate: Generate = False,
    save_config: SaveConfig = None,
    keep_sessions: Annotated[
        bool, typer.Option("--keep-sessions", help="Let open connections and streams go on, for a planned change.")
    ] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Change a user's password, with the same options as `create`, and end its open connections and streams."""
    password = read_password(password_file, generate=generate)
    config = _client_config(name, password, bootstrap, save_config)

    async def work(admin: Admin) -> None:
        (user,) = await admin.users([name])
        brokers = (await admin.describe_cluster()).brokers
        older = [broker.node_id for broker in brokers if broker.max_metadata_level < LEVEL_9]
        if older and not keep_sessions:
            echo(
                f"warning: {named_nodes(older, 'runs', 'run')} a release before 0.7.0, so sessions may go on. To end "
                "them, delete the user and create it again",
                err=True,
            )
        await admin.set_password(
            name,
            password,
            mechanisms=[mechanism_name(credential.mechanism) for credential in user.credentials],
            iterations=max(credential.iterations for credential in user.credentials),
            keep_sessions=keep_sessions,
        )

    runner.ask_admin(bootstrap, work)
    _report(name, f"changed the password of {name}", password if generate else None, config, json=json)


@app.command()
def delete(name: UserName, bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """Delete a user's credentials. Its ACLs are kept: remove them with `ottla acls remove --principal User:NAME`."""
    runner.ask_admin(bootstrap, lambda admin: admin.delete_user(name))
    _report(name, f"deleted user {name}", None, None, json=json)


@app.command("list")
def list_users(bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP, json: params.Json = False) -> None:
    """List the users that have a password, with their mechanisms and iterations."""
    users = {
        user.name: {mechanism_name(credential.mechanism): credential.iterations for credential in user.credentials}
        for user in runner.ask_admin(bootstrap, lambda admin: admin.users())
    }
    if json:
        reports.print_json([{"name": name, "iterations": iterations} for name, iterations in users.items()])
    else:
        rows = [(name, *(iterations.get(mechanism) for mechanism in MECHANISMS)) for name, iterations in users.items()]
        reports.print_table(["USER", *MECHANISMS], rows)


def read_password(file: Path | None, *, generate: bool) -> str:
    """Return the new password. No option takes it directly, because other users can see the options of a process."""
    if generate:
        if file is not None:
            raise typer.BadParameter("use either --password-file or --generate")
        return secrets.token_urlsafe(PASSWORD_BYTES)
    if file is None and sys.stdin.isatty():
        return str(typer.prompt("Password", hide_input=True, confirmation_prompt=True, err=True))
    # The path may be the password itself.
    source = "standard input" if file is None else "the file of --password-file"
    try:
        if file is None:
            text = decode_text(_first_input(), source, PASSWORD_BYTES_MAX)
        else:
            text = read_text(file, source, PASSWORD_BYTES_MAX)
    except TextFileError as error:
        exits.fail(str(error))
    password = text.partition("\n")[0]
    if not password:
        exits.fail(f"{source} has no password: write it into the first line, or use --generate")
    return password


def _first_input() -> bytes:
    """Return at least the first line. The writer may keep the pipe open, and in UTF-16 a line ends after its LF."""
    data, stream = b"", cast("io.BufferedReader", sys.stdin.buffer)
    while b"\n" not in data and (more := stream.read1(PASSWORD_BYTES_MAX + 1 - len(data))):
        data += more
    return data


def _client_config(
    name: str, password: str, bootstrap: str, file: Path | None, mechanism: str = ""
) -> _ConfigFile | None:
    """Prepare the file of --save-config before anything changes: a generated password must not get lost."""
    if file is None:
        return None
    if file.is_dir() or not os.access(file.absolute().parent, os.W_OK):
        exits.fail(f"--save-config {file}: name a file in an existing folder that you can write to")
    addresses, own = addresses_and_config(bootstrap)
    tls = own and own.credentials().tls
    settings = {
        "bootstrap.servers": ",".join(addresses),
        "security.protocol": "SASL_SSL" if tls else "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.username": name,
        "sasl.password": password,
        "ssl.truststore.certificates": (tls.trusted_pem or b"").decode() if tls else "",
    }
    return _ConfigFile(file, Secret(toml_text({key: value for key, value in settings.items() if value})))


def _report(name: str, done: str, generated: str | None, config: _ConfigFile | None, *, json: bool) -> None:
    if config is not None:
        write_private(config.path, config.text.reveal())
        keep_out_of_git(config.path.parent, [re.sub(r"[][*?\\ ]", r"\\\g<0>", config.path.name)])
        reports.report(json, {"name": name, "client_config": str(config.path)}, done, f"wrote {config.path}")
    elif generated is None:
        reports.report(json, {"name": name}, done)
    else:
        reports.report(json, {"name": name, "password": generated}, done, f"password: {generated}")
