"""Keeps a node from opening a secure cluster to everybody because it was started with the wrong settings."""

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.node.access import recovery_socket
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.node_log import get_logger
from ottla.storage.disk import Disk, shortage
from ottla.storage.log_directory import LogDirectory, read_meta

log = get_logger("security")

_NAMES = {"logins": "logins", "authorizer": "an authorizer"}
"""The keys are stored in the data directory."""


def access_controls(config: NodeConfig, *, requires_login: bool) -> tuple[str, ...]:
    """Return the means by which a node restricts its clients, given whether any client listener requires a login."""
    is_used = {"logins": requires_login, "authorizer": bool(config.authorizer_class_name)}
    return tuple(control for control in _NAMES if is_used[control])


def refuse_security_removal(disk: Disk, config: NodeConfig, controls: tuple[str, ...]) -> None:
    """Raise ConfigurationError if the node last ran with an access control that it now lacks, unless that is allowed.

    This changes no file, so the next start still finds a clean shutdown. Raises UnreadableFileError.
    """
    meta = read_meta(disk)
    if meta is None:
        return
    removed = " and ".join(_NAMES.get(control, control) for control in meta.access_controls if control not in controls)
    if not (removed or controls) and _has_recovery_folder(disk):
        removed = "logins or an authorizer"
    if removed and not config.allow_security_removal:
        raise ConfigurationError(
            f"node {config.node_id} last ran with {removed}, which its settings now lack, so it would open the cluster "
            "to other clients. Start it with its previous settings; with Docker compose, name "
            "deploy/compose/secure.yml in COMPOSE_FILE (docs/operations/security.md). If the change is intended, start "
            "it "
            "once with allow.security.removal=true"
        )
    if removed:
        log.warning("security removed, as allow.security.removal permits", removed=removed)
    elif config.allow_security_removal:
        log.warning("remove allow.security.removal: while it is set, a start with the wrong settings opens the node")


async def record_access_controls(directory: LogDirectory, controls: tuple[str, ...]) -> None:
    """Store the access controls for the next start. Raises OSError, except on a full disk, where a node must start."""
    try:
        await directory.set_access_controls(controls)
        if not controls and _has_recovery_folder(directory.disk):
            await directory.disk.remove(recovery_socket.FOLDER)
    except OSError as error:
        if shortage("record the access controls", error) is None:
            raise
        log.warning("the use of logins and an authorizer is not recorded until the next start", reason=str(error))


def _has_recovery_folder(disk: Disk) -> bool:
    """A node creates this folder only with SASL or an authorizer, so it shows them even if they are not recorded.

    A folder with other files is not the node's, and must not be removed.
    """
    return disk.exists(recovery_socket.FOLDER) and {*disk.list(recovery_socket.FOLDER)} <= {recovery_socket.SOCKET}
