"""The process that forks the nodes of a host, restarts them and passes signals on.

A fork is safe only with one thread, so this process has no event loop and never opens a gRPC channel.
"""

import gc
import os
import signal
import socket
import sys
import time
from contextlib import suppress
from typing import NamedTuple, NoReturn

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.host.child import RESIZED, ChildNode, read_failure
from ottla.cluster.host.layout import node_configs
from ottla.cluster.host.node_count import read_count, store_count
from ottla.cluster.host.sizing import Resize, chosen_count, fitting_count
from ottla.cluster.host.supervision import Supervision
from ottla.cluster.logging.setup import configure
from ottla.cluster.node.process import load_modules, report, run_configured_node
from ottla.cluster.settings.cgroup_limits import core_limit, memory_limit
from ottla.cluster.settings.endpoints import PEER
from ottla.cluster.settings.node_config import NodeConfig, SettingsSources
from ottla.cluster.settings.security_protocols import listener_config, security_protocols
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

log = get_logger("host")

CLOSE_S = 30.0
"""How long a node may take to stop, in addition to the timeouts in its settings."""
WAIT_MIN_S, WAIT_MAX_S = 0.05, 3600.0


class HostError(OttlaError):
    """A node has failed, and all nodes of its host have stopped."""


def run_host(sources: SettingsSources, config: NodeConfig, option: str | None) -> NoReturn:
    """Run the host's nodes until they are stopped. `option` is the value of `--nodes`. Raises OttlaError, OSError."""
    configure(config.log_level, config.log_format)
    stored = read_count(config)
    fitting = fitting_count(core_limit(), memory_limit()) if sys.platform == "linux" else 1
    try:
        count = chosen_count(option, stored, fitting)
    except ConfigurationError as error:
        raise ConfigurationError(f"node {config.node_id} cannot start: {error}") from None
    if option == "auto" and count != fitting:
        log.info("the host keeps its stored number of nodes", nodes=count, to_fit_its_limits=f"--nodes {fitting}")
    if count == (stored or 1) == 1:
        if option == "auto" and stored is None:
            store_count(config, count)
        run_configured_node(sources, config)
    if sys.platform != "linux":
        raise ConfigurationError(f"node {config.node_id} cannot start: several nodes need Linux; use --nodes 1")
    if failure := Parent(sources, config, stored or 1, count).run_nodes():
        report(HostError(failure), config.log_format)
    sys.exit(1 if failure else 0)


def _now_s() -> float:
    return time.monotonic()  # noqa: TID251 - this process has no event loop


def _check_peer_certificate(config: NodeConfig) -> None:
    """Raise ConfigurationError unless the certificate names this node, before the host stores a number that fails."""
    protocol = security_protocols(config)[PEER]
    if protocol.uses_tls or config.peer_tls_migration:
        from ottla.cluster.security.tls.peer_tls import PeerTls

        try:
            PeerTls(config.node_id, listener_config(config, PEER, protocol))
        except ConfigurationError as error:
            raise ConfigurationError(f"node {config.node_id} cannot start: {error}") from None


class _Child(NamedTuple):
    node_id: int
    connection: socket.socket


class Parent:
    """Owns the processes of a host's nodes."""

    def __init__(self, sources: SettingsSources, config: NodeConfig, old_count: int, count: int) -> None:
        """Raises ConfigurationError."""
        self._sources = sources
        self._configs = node_configs(config, count, socket.gethostname())
        for added in list(self._configs.values())[old_count:]:
            _check_peer_certificate(added)
        self._first = self._configs[config.node_id]
        self._resize = Resize(config.node_id, self._first.broker_host, old_count, count)
        stop_timeout_ms = config.safe_stop_timeout_ms + config.controlled_shutdown_timeout_ms
        self._supervision = Supervision(stop_timeout_ms / 1000 + CLOSE_S)
        self._children: dict[int, _Child] = {}
        self._signals = {signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, RESIZED}
        if config.peer_tls_migration or any(protocol.uses_tls for protocol in security_protocols(config).values()):
            self._signals.add(signal.SIGHUP)

    def run_nodes(self) -> str:
        """Return when all nodes have stopped: the error, or "" after a clean stop. Raises OSError."""
        load_modules(to_fork=True)
        # Garbage collection writes to objects, and pages that are written to are no longer shared.
        gc.freeze()
        # If the caller ignores SIGCHLD, the kernel would discard the exit codes.
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_BLOCK, self._signals)
        supervision = self._supervision
        supervision.add_nodes([self._first.node_id])
        while self._children or not supervision.is_stopping:
            if self._resize.old_count == self._resize.new_count:
                supervision.add_nodes(self._configs)
            for node_id in supervision.take_due(_now_s()):
                self._fork(node_id)
            self._handle_next_signal()
            self._reap()
            if supervision.is_stopping:
                self._continue_stop()
        return supervision.error

    def _fork(self, node_id: int) -> None:
        parent_end, child_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with child_end:
            node = ChildNode(self._configs[node_id], self._resize, child_end, os.getpid())
            pid = os.fork()
            if pid == 0:
                node.become_node(self._sources, [parent_end, *(child.connection for child in self._children.values())])
        self._children[pid] = _Child(node_id, parent_end)
        log.info("node started", node=node_id, pid=pid, host=self._resize.host)

    def _handle_next_signal(self) -> None:
        wait_s = min(max(self._supervision.deadline_s - _now_s(), WAIT_MIN_S), WAIT_MAX_S)
        if sys.platform != "linux":
            raise AssertionError("run_host refuses other systems")
        received = signal.sigtimedwait(self._signals, wait_s)
        number = received and received.si_signo
        if number in (signal.SIGTERM, signal.SIGINT):
            self._supervision.stop(_now_s())
            self._signal_all(signal.SIGTERM)
        elif number == RESIZED:
            self._resize = self._resize._replace(old_count=read_count(self._first) or 1)
        elif number == signal.SIGHUP:
            self._signal_all(signal.SIGHUP)
            # A node that restarts needs the new certificates, too. The nodes log why settings are invalid.
            with suppress(OttlaError):
                configs = node_configs(self._sources.load_config(), len(self._configs), socket.gethostname())
                self._configs = {node_id: configs.get(node_id, old) for node_id, old in self._configs.items()}

    def _reap(self) -> None:
        while self._children:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                return
            # The first process of a container also inherits the children of dead nodes.
            if child := self._children.pop(pid, None):
                self._child_ended(child, os.waitstatus_to_exitcode(status))

    def _child_ended(self, child: _Child, exit_code: int) -> None:
        with child.connection:
            failure = read_failure(child.connection, exit_code)
        was_stopping = self._supervision.is_stopping
        pause_s = self._supervision.node_ended(child.node_id, failure, _now_s())
        if pause_s is not None:
            reason = failure.reason if failure else "it was stopped"
            log.warning("node ended and starts again", node=child.node_id, reason=reason, pause_s=pause_s)
        elif not was_stopping:
            log.warning("stopping all nodes of this host", failed_node=child.node_id)
            self._signal_all(signal.SIGTERM)

    def _continue_stop(self) -> None:
        if _now_s() >= self._supervision.kill_at_s:
            self._signal_all(signal.SIGKILL)
        if len(self._children) == 1:
            # This ends `ChildNode.wait_for_turn_to_stop`.
            (last,) = self._children.values()
            last.connection.shutdown(socket.SHUT_WR)

    def _signal_all(self, number: signal.Signals) -> None:
        for pid in self._children:
            os.kill(pid, number)
