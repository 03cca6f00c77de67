"""What a forked node does for its host, and what it tells its parent."""

import asyncio
import ctypes
import io
import os
import signal
import socket
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NoReturn

import msgspec

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.host.node_count import store_count
from ottla.cluster.host.pages import host_pages
from ottla.cluster.host.sizing import Resize
from ottla.cluster.host.supervision import NodeFailure
from ottla.cluster.listeners.http.router import HttpPage
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.process import exit_reason, report, run_configured_node
from ottla.cluster.ports import ListenerError
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.settings.node_config import NODES_FOLDER, NodeConfig, SettingsSources
from ottla.common.node_ids import host_node_ids
from ottla.common.node_log import get_logger
from ottla.common.process_title import set_title
from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import UnregisterBrokerRequest
from ottla.storage.errors import REPLACE_DIRECTORY, DataDirectoryError

log = get_logger("host")

RESIZED = signal.SIGUSR1
"""Tells the parent that the first node has stored the new number of nodes, so that the others may start."""
PR_SET_PDEATHSIG = 1
REASON_CHARACTERS_MAX = 4000
MESSAGE_BYTES_MAX = 32 << 10
RETRY_S = 1.0


class ChildNode:
    """One of the nodes of a host; implements HostMember."""

    def __init__(self, config: NodeConfig, resize: Resize, connection: socket.socket, parent_pid: int) -> None:
        self._config = config
        self._resize = resize
        self._connection = connection
        self._parent_pid = parent_pid

    def become_node(self, sources: SettingsSources, inherited: Iterable[socket.socket]) -> NoReturn:
        """Run the node after the fork. Never returns, because no code of the parent may continue."""
        try:
            for connection in inherited:
                connection.close()
            self._prepare_process()
            run_configured_node(sources, self._config, host=self)
        except BaseException as error:  # noqa: BLE001 - the process ends here, whatever it is
            self.report_failure(error)
        finally:
            os._exit(1)

    def _prepare_process(self) -> None:
        # The kernel also ends a node that hangs, so the next parent finds the ports and the folders free.
        if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL)):
            raise OSError(ctypes.get_errno(), "prctl(PR_SET_PDEATHSIG) has failed; allow that system call")
        if os.getppid() != self._parent_pid:
            os._exit(1)
        # Ctrl-C must arrive only through the parent: a second signal would skip a step of the stop.
        os.setpgid(0, 0)
        for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTTOU):
            signal.signal(number, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        set_title(f"ottla node {self._config.node_id}")
        self._connection.setblocking(False)
        if isinstance(sys.stderr, io.TextIOWrapper):
            # One write for each line, or the lines of the nodes would mix.
            sys.stderr.reconfigure(line_buffering=True, write_through=False)

    def report_failure(self, error: BaseException) -> None:
        """Leave the message to the parent, so that an error of all nodes is shown once."""
        cause, reason = exit_reason(error)
        if not isinstance(cause, OttlaError | OSError):
            report(cause, self._config.log_format)
        if REPLACE_DIRECTORY in reason and self._config.node_id == self._resize.first_id:
            reason += f". Keep the folder {NODES_FOLDER} in it, which has the data of the host's other nodes"
        if isinstance(cause, ListenerError) and self._config.node_id != self._resize.first_id:
            reason += ". This node adds a multiple of `node.port.step` to the configured ports"
        needs_operator = isinstance(cause, ConfigurationError | ListenerError | DataDirectoryError)
        text = reason[:REASON_CHARACTERS_MAX].encode(errors="replace").decode()
        self._connection.send(msgspec.json.encode(NodeFailure(text, needs_operator)))

    def share_pages(self, broker: Broker, pages: Mapping[str, HttpPage]) -> dict[str, HttpPage]:
        """Offer this node's pages to the first node, and return those that cover the whole host."""
        return host_pages(broker.rpc, host_node_ids(self._resize.first_id, self._resize.new_count), pages)

    async def resize_host(self, broker: Broker) -> None:
        """Change the number of nodes, if that was asked for. Only the first node runs until then.

        Raises ConfigurationError, OSError.
        """
        resize = self._resize
        if resize.old_count == resize.new_count:
            return
        # The metadata on this host's disk may be outdated.
        await broker.lease.registered.wait()
        await broker.metadata.applied(broker.incarnation.broker_epoch)
        resize.check(broker.image)
        for node_id in resize.removed:
            while not await _remove_node(broker, node_id):
                await asyncio.sleep(RETRY_S)
                resize.check(broker.image)
        # A node could get replicas as long as it was registered.
        resize.check(broker.image)
        await asyncio.to_thread(store_count, self._config, resize.new_count)
        log.info("number of nodes stored", nodes=resize.new_count, before=resize.old_count)
        os.kill(self._parent_pid, RESIZED)

    async def wait_for_turn_to_stop(self) -> None:
        """Let the first node stop last, because the others need a controller for their controlled shutdown."""
        if self._config.node_id == self._resize.first_id:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._config.controlled_shutdown_timeout_ms / 1000):
                    await asyncio.get_running_loop().sock_recv(self._connection, 1)


async def _remove_node(broker: Broker, node_id: int) -> bool:
    """Take a stopped node out of the cluster. Returns False if the controller has not done so yet."""
    try:
        if broker.driver.node.membership.find(node_id) is not None:
            await broker.quorum.remove(node_id)
        if broker.image.broker(node_id) is not None:
            await broker.admin.change(THIS_BROKER, UnregisterBrokerRequest(node_id=node_id), None)
    except OttlaError as error:
        log.info("waiting to remove a node", node=node_id, reason=str(error))
        return False
    return True


def read_failure(connection: socket.socket, exit_code: int) -> NodeFailure | None:
    """Read from the parent's end of a connection why a child has ended. Returns None if it has stopped on request."""
    with suppress(BlockingIOError):
        if message := connection.recv(MESSAGE_BYTES_MAX, socket.MSG_DONTWAIT):
            return msgspec.json.decode(message, type=NodeFailure)
    # SIGTERM itself ends a node only before it has opened its data directory.
    if exit_code in (0, -signal.SIGTERM):
        return None
    if exit_code < 0:
        return NodeFailure(f"it got signal {-exit_code} ({signal.strsignal(-exit_code)})")
    return NodeFailure(f"its exit code was {exit_code}")
