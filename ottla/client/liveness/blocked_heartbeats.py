"""Sends a group member's heartbeats while its program blocks the event loop.

A program that calls `requests.get` in a coroutine, or computes for a while, is still working. Without heartbeats it
would lose its partitions, and another member would do the same work again.

The thread repeats the last heartbeat that the loop has built. It never confirms a newer epoch: the coordinator then
repeats its answer, which the loop gets with its next own heartbeat. So the thread needs no lock, and a heartbeat that
arrives late changes nothing.
"""

import time

import grpc

from ottla.client.channels import CHANNEL_OPTIONS
from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import MOVED, CoordinatorLink
from ottla.client.group_member import GroupMembership
from ottla.client.liveness.loop_watch import LoopWatch
from ottla.client.pushback import Pushbacks
from ottla.client.security.credentials import ClientCredentials
from ottla.client.security.secured_channel import blocking_channel
from ottla.errors import ErrorCode
from ottla.v1 import groups_pb2 as pb
from ottla.v1 import groups_pb2_grpc

TIMEOUT_S = 2.0
ATTEMPTS = 2


class BlockedHeartbeats:
    """Keeps a member in its group for up to `max_poll_interval_ms`, and then leaves the group."""

    def __init__(
        self, membership: GroupMembership, link: CoordinatorLink, view: ClusterView, every_s: float = 1.0
    ) -> None:
        """The event loop is checked at intervals of `every_s`."""
        self._membership = membership
        self._link = link
        self._view = view
        self._watch = LoopWatch("ottla heartbeats", self, every_s)
        self._address: str | None = None
        self._channels: dict[str, grpc.Channel] = {}
        self._pushbacks = Pushbacks()
        self._credentials: ClientCredentials | None = None
        self._sent_s = float("-inf")
        self._left = ""
        self._is_stopped = False

    def start(self) -> None:
        """Watch the running event loop. In simulations there is nothing to do, because their time does not pass."""
        if self._view.uses_network:
            self._watch.start()

    def stop(self) -> None:
        """Stop watching."""
        self._is_stopped = True
        self._watch.stop()
        self._close_channels()

    def _close_channels(self) -> None:
        # The coordinator takes the end of a connection for the end of the member that has last used it.
        for channel in list(self._channels.values()):
            channel.close()

    def blocked(self, blocked_s: float) -> None:
        """Repeat the last heartbeat if it is due, or leave the group. The event loop may call `stop` meanwhile."""
        try:
            self._send_if_due(blocked_s)
        except ValueError:
            # gRPC raises it for a closed channel.
            if not self._is_stopped:
                raise
        if self._is_stopped:
            self._close_channels()

    def _send_if_due(self, blocked_s: float) -> None:
        request, settings = self._membership.last_request, self._membership.settings
        if request is None or request.member_id == self._left:
            return
        if blocked_s * 1000 > settings.max_poll_interval_ms:
            self._left = request.member_id
            self._send(self._membership.state.leaving(request.member_id))
        elif time.perf_counter() - self._sent_s >= settings.heartbeat_interval_ms / 1000:
            self._sent_s = time.perf_counter()
            self._send(request)

    def _send(self, request: pb.ConsumerGroupHeartbeatRequest) -> None:
        """Send a heartbeat to the coordinator, also if it has moved. Errors are left to the loop's next heartbeat."""
        self._renew_credentials()
        for _ in range(ATTEMPTS):
            address = self._address or self._link.address or self._find(request.group_id)
            if address is None:
                return
            try:
                response = self._stub(address).ConsumerGroupHeartbeat(request, timeout=TIMEOUT_S, metadata=self._login)
            except grpc.RpcError as error:
                self._pushbacks.note_failure(address, error, time.perf_counter())
                self._address = self._find(request.group_id)
                continue
            if not response.HasField("error") or ErrorCode(response.error.code) not in MOVED:
                self._address = address
                return
            self._address = self._find(request.group_id)

    def _renew_credentials(self) -> None:
        if self._view.config is not None:
            earlier, self._credentials = self._credentials, self._view.config.credentials()
            if earlier is not None and earlier.tls is not self._credentials.tls:
                self._close_channels()
                self._channels = {}

    @property
    def _login(self) -> tuple[tuple[str, str], ...]:
        return () if self._credentials is None else self._credentials.grpc_metadata()

    def _find(self, group_id: str) -> str | None:
        """Return the coordinator's address, or None if no node knows it."""
        request = pb.FindCoordinatorRequest(group_ids=[group_id])
        now_s = time.perf_counter()
        for address in sorted(self._view.known_addresses, key=lambda address: self._pushbacks.wait_s(address, now_s)):
            try:
                response = self._stub(address).FindCoordinator(request, timeout=TIMEOUT_S, metadata=self._login)
            except grpc.RpcError as error:
                self._pushbacks.note_failure(address, error, time.perf_counter())
                continue
            (coordinator,) = response.coordinators
            if not (response.stale or coordinator.HasField("error")):
                return f"{coordinator.host}:{coordinator.port}"
        return None

    def _stub(self, address: str) -> groups_pb2_grpc.GroupServiceStub:
        """Return the stub for a call, after the delay that the node has asked for if it is overloaded."""
        if wait_s := self._pushbacks.wait_s(address, time.perf_counter()):
            time.sleep(wait_s)
        channel = self._channels.get(address)
        if channel is None:
            channel = self._channels[address] = blocking_channel(address, self._credentials, CHANNEL_OPTIONS)
        return groups_pb2_grpc.GroupServiceStub(channel)
