"""Connects a broker to authentication, the audit log and recovery. Only a node with security settings has them."""

import asyncio
from collections.abc import Coroutine
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.messaging.publishing.audit_topic import AuditTopic
from ottla.cluster.node.access.first_admin import create_first_admin, has_first_admin
from ottla.cluster.node.access.recovery_server import RecoveryServer
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.security.audit.audit_log import AuditLog, AuditSink
from ottla.cluster.security.audit.changes import change_events
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.audit.file_sink import AuditFile
from ottla.cluster.security.authentication.authenticator import Authenticator, NodeLogins
from ottla.cluster.security.authentication.login import OAUTHBEARER
from ottla.cluster.security.authentication.settings import TokenSettings
from ottla.cluster.security.authorization.standard_authorizer import Denial, StandardAuthorizer
from ottla.cluster.security.caller import Caller
from ottla.common.concurrency import run_uncancelled
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.replies import Reply
from ottla.kraft.metadata.requests import ControllerRequest
from ottla.storage.log_directory import LOCK_FILE

if TYPE_CHECKING:
    from ottla.cluster.security.authentication.token_verifier import TokenVerifier

log = get_logger("security")


class NodeAccess:
    """Gives each listener its `Authenticator`, and runs the background work of security."""

    def __init__(self, broker: Broker, security: NodeSecurity) -> None:
        """Open the audit log and give each listener its authenticator. Raises ConfigurationError."""
        self._broker = broker
        self._security = security
        config = broker.config
        folder = Path(config.log_dir)
        # An embedded node may keep its data in memory.
        self._folder = folder if (folder / LOCK_FILE).exists() else None
        file = self._audit_file()
        to_topic = config.audit_log_destination == "topic"
        self._sink: AuditSink | None = (
            AuditTopic(broker.admin, broker.messaging.publish, broker.clock) if to_topic else file
        )
        self.audit = AuditLog(broker.node_id, broker.clock, self._sink, file if to_topic else None)
        self._logins = NodeLogins(broker.metadata, broker.clock, self.audit, config.max_failed_logins_per_ip)
        self._tokens: dict[TokenSettings, TokenVerifier] = {}
        self._has_first_admin = has_first_admin(config)
        self.ready = asyncio.Event()
        """Set when users can log in."""
        for listener in security.listeners.values():
            tokens = listener.sasl.tokens
            listener.authenticator = Authenticator(listener.sasl, self._logins, tokens and self._verifier(tokens))
        self._connect()

    def _audit_file(self) -> AuditFile | None:
        config = self._broker.config
        if config.audit_log_destination == "none" or not (config.audit_log_location or self._folder):
            return None
        path = Path(config.audit_log_location or Path(config.log_dir, "audit", "audit.log"))
        try:
            return AuditFile(path, config.audit_log_max_bytes, config.audit_log_kept_files)
        except OSError as error:
            raise ConfigurationError(
                f"the audit log {path} cannot be written: {error.strerror}; set audit.log.location to another file"
            ) from None

    def _verifier(self, settings: TokenSettings) -> TokenVerifier:
        from ottla.cluster.security.authentication.token_verifier import TokenVerifier

        if settings not in self._tokens:
            self._tokens[settings] = TokenVerifier(settings, self._broker.clock)
        return self._tokens[settings]

    def _connect(self) -> None:
        broker = self._broker
        broker.environment.counters.audit = self.audit.counters
        self._logins.on_failure.add(broker.environment.counters.traffic.count_failed_login)
        broker.metadata.on_change.add(self._metadata_changed)
        broker.admin.on_change.add(self._audit_change)
        broker.delete_records.on_audit_event.add(self.audit.record_event)
        broker.transactions.admin.on_audit_event.add(self.audit.record_event)
        broker.object_storage.on_audit_event.add(self.audit.record_event)
        broker.transactions.markers.on_audit_event.add(self.audit.record_event)
        broker.messaging.schedules.on_audit_event.add(self.audit.record_event)
        broker.groups.audit.on_audit_event.add(self.audit.record_event)
        if isinstance(broker.authorizer, StandardAuthorizer):
            broker.authorizer.on_denial.add(self._audit_denial)
        for tls in self._security.certificates:
            tls.on_renewal.add(self._audit_certificates)
            self._audit_certificates(tls.name, "")

    async def run_access(self) -> None:
        """Run until cancelled. Raises ConfigurationError if the first administrator's settings are invalid."""
        work: list[Coroutine[Any, Any, None]] = [self._open_logins(), self._write_audit_log()]
        work += [verifier.run_key_refresh() for verifier in self._tokens.values()]
        has_sasl = any(listener.protocol.uses_sasl for listener in self._security.listeners.values())
        if self._folder is not None and (has_sasl or self._broker.authorizer.enabled):
            work.append(RecoveryServer(self._folder, self._broker.admin, self.audit).serve_recovery())
        async with asyncio.TaskGroup() as tasks:
            for coroutine in work:
                tasks.create_task(coroutine)

    async def _open_logins(self) -> None:
        broker = self._broker
        await broker.lease.unfenced.wait()
        if self._has_first_admin:
            await create_first_admin(broker.config, broker.admin)
        mechanisms = {name for listener in self._security.listeners.values() for name in listener.sasl.mechanisms}
        if mechanisms and OAUTHBEARER not in mechanisms and not broker.image.scram_credentials:
            log.info("the cluster has no users yet: nobody can log in; see docs/operations/security.md#logins")
        self._logins.users.mark_loaded()
        self.ready.set()

    async def _write_audit_log(self) -> None:
        if isinstance(self._sink, AuditTopic):
            try:
                await self.ready.wait()
                await self.audit.run()
            finally:
                await run_uncancelled(self.audit.flush_to_fallback())
        elif self._sink is not None:
            try:
                await self.audit.run()
            finally:
                await run_uncancelled(self.audit.flush_events())

    def _metadata_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        if new.scram_credentials is not old.scram_credentials:
            self._logins.sessions.users_changed(old.scram_credentials, new.scram_credentials)

    def _audit_change(self, caller: Caller, request: ControllerRequest, reply: Reply | None) -> None:
        for event in change_events(caller, request, reply):
            self.audit.record_event(event)

    def _audit_denial(self, denial: Denial) -> None:
        question, decision = denial.question, denial.decision
        self.audit.record_event(
            AuditEvent.of_caller(
                AuditKind.DENIED,
                denial.caller,
                request=denial.request,
                operation=question.operation.name,
                resource=f"{question.kind.name.lower()}:{question.name}",
                detail=decision.reason if decision.acl is None else f"{decision.reason}: {decision.acl}",
            )
        )

    def _audit_certificates(self, listener: str, failure: str) -> None:
        """Record that a listener uses new certificates, or with a `failure` that it has refused them."""
        if failure:
            self.audit.record_event(AuditEvent(AuditKind.CERTIFICATES_REFUSED, listener=listener, detail=failure))
            return
        expiries = self._security.tls_counters[listener].expiry_s.items()
        detail = ", ".join(f"{kind} until {datetime.fromtimestamp(at_s, UTC):%Y-%m-%d}" for kind, at_s in expiries)
        self.audit.record_event(AuditEvent(AuditKind.CERTIFICATES_LOADED, listener=listener, detail=detail))
