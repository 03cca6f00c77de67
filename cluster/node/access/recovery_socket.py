"""The socket in a node's data directory through which an operator recovers from a lockout, and its messages.

Only the owner of the data directory can reach it. That user can read the metadata log and change the node's files
anyway, so the socket needs no login.
"""

import os
import socket
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import ScramChange

FOLDER, SOCKET = "recovery", "node.sock"
MESSAGE_BYTES_MAX = 64 << 10
ADDRESS_BYTES_MAX = 100
CHANGE_S = 15.0


class RecoveryError(OttlaError):
    """The node cannot be reached through its socket, or it has not made the change."""


class ResetPassword(msgspec.Struct, frozen=True, tag="reset_password"):
    """Sets the credentials of a user, who need not exist."""

    changes: tuple[ScramChange, ...]


class RestoreAccess(msgspec.Struct, frozen=True, tag="restore_access"):
    """Gives a principal the right to read and change ACLs."""

    principal: str


RecoveryRequest = ResetPassword | RestoreAccess


class RecoveryResult(msgspec.Struct, frozen=True):
    """The ACLs that the node has created and deleted, as text."""

    created: tuple[str, ...] = ()
    deleted: tuple[str, ...] = ()
    error: str = ""
    """Why the request has failed; empty if it has not."""


@contextmanager
def socket_address(log_dir: Path) -> Iterator[str]:
    """Yield the address of a node's socket. A long path is shortened through /proc or a link. Raises OSError."""
    address = str(log_dir / FOLDER / SOCKET)
    if len(os.fsencode(address)) <= ADDRESS_BYTES_MAX:
        yield address
    elif sys.platform == "linux":
        # A container may have no writable temporary folder.
        folder = os.open(log_dir / FOLDER, os.O_RDONLY | os.O_DIRECTORY)
        try:
            yield f"/proc/self/fd/{folder}/{SOCKET}"
        finally:
            os.close(folder)
    else:
        with tempfile.TemporaryDirectory() as temporary:
            Path(temporary, FOLDER).symlink_to(log_dir.absolute() / FOLDER)
            yield f"{temporary}/{FOLDER}/{SOCKET}"


def ask_node(log_dir: Path, request: RecoveryRequest) -> RecoveryResult:
    """Return when the node that runs in a data directory has made a change. This blocks. Raises RecoveryError."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(4 * CHANGE_S)
        try:
            with socket_address(log_dir) as address:
                connection.connect(address)
        except PermissionError:
            raise RecoveryError(f"{log_dir} belongs to another user: run the command as that user") from None
        except OSError as error:
            raise RecoveryError(
                f"no node with SASL or an authorizer runs in {log_dir} ({error.strerror}): start it, and run the "
                "command on its machine with its log.dir as --data-dir"
            ) from None
        try:
            connection.sendall(msgspec.json.encode(request) + b"\n")
            with connection.makefile("rb") as answer:
                result = msgspec.json.decode(answer.readline(), type=RecoveryResult)
        except OSError, msgspec.DecodeError:
            raise RecoveryError(f"the node in {log_dir} has not answered: see its log, and try again") from None
    if result.error:
        raise RecoveryError(result.error)
    return result
