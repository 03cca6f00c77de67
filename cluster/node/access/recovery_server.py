"""Makes the changes that an operator requests through the recovery socket, with the node's own rights."""

import asyncio
import socket
from contextlib import closing, suppress
from functools import partial
from itertools import batched
from pathlib import Path

import msgspec

from ottla.cluster.node.access.recovery_socket import (
    CHANGE_S,
    FOLDER,
    MESSAGE_BYTES_MAX,
    SOCKET,
    RecoveryRequest,
    RecoveryResult,
    ResetPassword,
    socket_address,
)
from ottla.cluster.security.audit.audit_log import AuditLog
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.acl_changes import ACLS_PER_REQUEST
from ottla.kraft.metadata.acls import (
    CLUSTER_NAME,
    EVERY_USER,
    WILDCARD,
    Acl,
    AclEntry,
    Acls,
    Operation,
    PatternType,
    Permission,
    ResourceKind,
    ResourcePattern,
)
from ottla.kraft.metadata.replies import ScramCredentialsAltered
from ottla.kraft.metadata.requests import AlterUserScramCredentials, CreateAcls, DeleteAcls

log = get_logger("security")

OPERATOR = THIS_BROKER._replace(client_id="recovery")
REQUEST_S = 5.0


class RecoveryServer:
    """Serves the recovery socket of one node, one request at a time."""

    def __init__(self, log_dir: Path, admin: AdminService, audit: AuditLog) -> None:
        self._log_dir = log_dir
        self._admin = admin
        self._audit = audit

    async def serve_recovery(self) -> None:
        """Serve until cancelled. The node also runs on a file system that has no sockets."""
        with socket.socket(socket.AF_UNIX) as listener:
            try:
                self._listen(listener)
            except OSError as error:
                log.warning("the recovery commands will not work on this node", reason=str(error))
                return
            try:
                while True:
                    await self._serve_next(listener)
            finally:
                with suppress(OSError):
                    (self._log_dir / FOLDER / SOCKET).unlink()

    def _listen(self, listener: socket.socket) -> None:
        folder = self._log_dir / FOLDER
        folder.mkdir(mode=0o700, exist_ok=True)
        # Kubernetes gives a group access to all folders of a volume.
        folder.chmod(0o700)
        (folder / SOCKET).unlink(missing_ok=True)
        with socket_address(self._log_dir) as address:
            listener.bind(address)
        (folder / SOCKET).chmod(0o600)
        listener.setblocking(False)
        listener.listen()

    async def _serve_next(self, listener: socket.socket) -> None:
        try:
            connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            reader, writer = await asyncio.open_unix_connection(sock=connection, limit=MESSAGE_BYTES_MAX)
            with closing(writer):
                async with asyncio.timeout(REQUEST_S):
                    request: RecoveryRequest = msgspec.json.decode(await reader.readline(), type=RecoveryRequest)
                writer.write(msgspec.json.encode(await self._recover(request)) + b"\n")
        except (OSError, ValueError, msgspec.DecodeError) as error:
            log.warning("recovery request not served", reason=type(error).__name__)
            # Accepting fails again at once while the process has too many open files.
            await asyncio.sleep(0.1)

    async def _recover(self, request: RecoveryRequest) -> RecoveryResult:
        if isinstance(request, ResetPassword):
            users = ", ".join(sorted({f"User:{scram_change.user}" for scram_change in request.changes}))
            operation, resource, change = "reset password", users, partial(self._reset_password, request)
        else:
            operation, resource = "restore access", request.principal
            change = partial(self._restore_access, request.principal)
        log.warning("recovery requested through the data directory", operation=operation, principal=resource)
        self._audit.record_event(
            AuditEvent.of_caller(AuditKind.RECOVERY, OPERATOR, operation=operation, resource=resource)
        )
        try:
            return await change()
        except OttlaError as error:
            return RecoveryResult(error=str(error))
        finally:
            await self._audit.flush_briefly()

    async def _reset_password(self, request: ResetPassword) -> RecoveryResult:
        reply = await self._admin.change(OPERATOR, AlterUserScramCredentials(changes=request.changes), CHANGE_S)
        assert isinstance(reply, ScramCredentialsAltered), reply
        return RecoveryResult(error="; ".join(user.refusal.message for user in reply.users if user.refusal))

    async def _restore_access(self, principal: str) -> RecoveryResult:
        """Create the new ACL first: that also brings this node's image up to date."""
        cluster = ResourcePattern(ResourceKind.CLUSTER, PatternType.LITERAL, CLUSTER_NAME)
        allow = Acl(cluster, AclEntry(principal, WILDCARD, Operation.ALTER, Permission.ALLOW))
        await self._admin.change(OPERATOR, CreateAcls(acls=(allow,)), CHANGE_S)
        denying = acls_that_lock_out(self._admin.image.acls, principal)
        for part in batched(denying, ACLS_PER_REQUEST, strict=False):
            await self._admin.change(OPERATOR, DeleteAcls(acls=part), CHANGE_S)
        return RecoveryResult((str(allow),), tuple(map(str, denying)))


def acls_that_lock_out(acls: Acls, principal: str) -> tuple[Acl, ...]:
    """Return the ACLs that deny a principal to read or change ACLs, from any host."""
    return tuple(
        Acl(pattern, entry)
        for pattern, entries in acls.items()
        if pattern.kind is ResourceKind.CLUSTER
        for entry in entries
        if entry.permission is Permission.DENY
        and entry.principal in (principal, EVERY_USER)
        and entry.operation in (Operation.ALL, Operation.ALTER, Operation.DESCRIBE)
    )
