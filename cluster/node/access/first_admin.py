"""Creates the first user of a cluster from a node's settings. Ottla has no format step that could do so."""

import asyncio
from pathlib import Path

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.authentication.passwords import password_changes
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.common.node_log import get_logger
from ottla.common.text_files import TextFileError, read_secret
from ottla.errors import OttlaError
from ottla.kraft.metadata.replies import ScramCredentialsAltered
from ottla.kraft.metadata.requests import AlterUserScramCredentials

log = get_logger("security")

RETRY_S = 1.0
FILE_KEY = "first.admin.password.location"


def has_first_admin(config: NodeConfig) -> bool:
    """Return whether the settings name a password for the first user. Raises ConfigurationError if they name two."""
    if config.first_admin_password and config.first_admin_password_location:
        raise ConfigurationError(f"first.admin.password and {FILE_KEY} are both set: remove one of them")
    return bool(config.first_admin_password or config.first_admin_password_location)


async def create_first_admin(config: NodeConfig, admin: AdminService) -> None:
    """Return when this node knows that the cluster has had a user. Raises ConfigurationError.

    All nodes may try at once: the controller accepts only the first request.
    """
    if admin.image.decoy_key:
        return
    changes = await run_in_cpu_thread(lambda: password_changes(config.first_admin_name, _password(config)))
    logged_reason = ""
    while not admin.image.decoy_key:
        try:
            reply = await admin.change(THIS_BROKER, AlterUserScramCredentials(changes=changes, only_first=True), None)
        except OttlaError as error:
            if str(error) != logged_reason:
                log.warning(
                    "not ready: the first administrator cannot be created yet", reason=(logged_reason := str(error))
                )
            await asyncio.sleep(RETRY_S)
            continue
        assert isinstance(reply, ScramCredentialsAltered), reply
        for user in reply.users:
            if user.refusal is not None:
                raise ConfigurationError(f"first.admin.name: {user.refusal.message}")
            log.info("first administrator created", user=user.user)


def _password(config: NodeConfig) -> str:
    if config.first_admin_password:
        return config.first_admin_password.reveal()
    try:
        return read_secret(Path(config.first_admin_password_location), FILE_KEY)
    except TextFileError as error:
        raise ConfigurationError(str(error)) from None
