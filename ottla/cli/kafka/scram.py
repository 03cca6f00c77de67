"""The SCRAM credentials of `kafka-configs`: `--add-config 'SCRAM-SHA-512=[iterations=8192,password=...]'`."""

import re
from collections.abc import Mapping, Sequence

from ottla.cli import exits
from ottla.cli.kafka.entities import USERS, Entities
from ottla.cli.terminal import as_line, echo
from ottla.client.admin import Admin
from ottla.client.errors import suppress_codes
from ottla.client.security.passwords import ITERATIONS_MIN, MECHANISMS, mechanism_name
from ottla.errors import ErrorCode

_CREDENTIAL = re.compile(r"(?:iterations=(\d{1,9}),)?password=(.+)", re.DOTALL)


async def describe(admin: Admin, selection: Entities) -> None:
    """Print one line for each of the named users that has credentials, as Kafka does."""
    if selection.kinds != (USERS,) or selection.name == "":
        return
    users = []
    with suppress_codes(ErrorCode.RESOURCE_NOT_FOUND):
        users = await admin.users([selection.name] if selection.name else [])
    for user in users:
        shown = ", ".join(
            f"{mechanism_name(credential.mechanism)}=iterations={credential.iterations}"
            for credential in user.credentials
        )
        echo(f"SCRAM credential configs for user-principal '{as_line(user.name)}' are {shown}")


async def alter(admin: Admin, selection: Entities, added: Mapping[str, str], deleted: Sequence[str]) -> None:
    """Set and delete credentials of one user. No message shows a value."""
    if selection.kinds != (USERS,) or not selection.name:
        exits.fail("SCRAM credentials belong to one named user: use --entity-type users --entity-name NAME")
    if not MECHANISMS.keys() >= {*added, *deleted}:
        exits.fail("Cannot alter both quota and SCRAM credential configs simultaneously for users")
    for mechanism, text in added.items():
        match = _CREDENTIAL.fullmatch(text)
        if match is None:
            exits.fail(f"Invalid credential property: use {mechanism}=[iterations=N,password=PASSWORD]")
        iterations = int(match[1] or ITERATIONS_MIN)
        try:
            await admin.set_password(
                selection.name, match[2], mechanisms=[mechanism], iterations=iterations, keep_sessions=True
            )
        except ValueError as error:
            exits.fail(str(error))
    if deleted:
        await admin.delete_user(selection.name, mechanisms=deleted)
    echo(selection.completed)
