"""The SDK's group members against the coordinator's own state machine, with the faults of KIP-848's simulation.

Heartbeats continue in the background. A program takes and releases partitions only when it polls, which may take longer
than the group waits. Requests and responses are translated as in the gRPC listener.
"""

import random
from typing import Any

from ottla.client.membership_state import MemberSettings, MembershipState
from ottla.cluster.coordination.errors import CoordinatorError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.groups.consumer.reconciliation import AssignedPartition
from ottla.cluster.groups.errors import FencedInstanceIdError, FencedMemberEpochError, UnknownMemberIdError
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.listeners.grpc.handlers.groups.consumer_groups import (
    heartbeat_request,
    heartbeat_response,
    own_times,
)
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.v1 import groups_pb2 as pb
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatResponse
from tests.cluster.groups.consumer.harness import G, topic_id
from tests.cluster.groups.consumer.simulation import (
    INTERVAL_MS,
    REBALANCE_MS,
    REQUEST_TIMEOUT_MS,
    TICK_MS,
    Client,
    Simulation,
)

SESSION_MS = 6_000


class SdkClient(Client):
    """A process with a consumer of the SDK. polls_at_ms: when its program polls next."""

    def __init__(self, name: str, topics: tuple[str, ...], instance_id: str | None, rng: random.Random) -> None:
        super().__init__(name, topics, instance_id, rng=rng)
        self.polls_at_ms = 0
        self.joins = 0
        self.request = pb.ConsumerGroupHeartbeatRequest()
        self.id_told = ""
        self.begin()

    def begin(self) -> None:
        """Start as a new process."""
        settings = MemberSettings(G, self.instance_id, "c", "", SESSION_MS, INTERVAL_MS, REBALANCE_MS - INTERVAL_MS)
        self.state = MembershipState(settings)
        self.state.subscribe(self.topics)

    @property
    def member_id(self) -> str:
        """The member's last id, which it would use for a commit."""
        return self.id_told

    def forget(self) -> None:
        """Discard all state, because the process has ended."""
        super().forget()
        self.begin()

    def work(self, now_ms: int) -> None:
        """Poll: release revoked partitions, and take new ones in a later poll."""
        if self.stopped or self.polls_at_ms > now_ms:
            return
        self.polls_at_ms = now_ms + self.rng.choice((0, 0, TICK_MS, 5 * TICK_MS))
        state = self.state
        gone = state.to_release
        if gone:
            state.released(gone)
        elif state.member_id:
            state.take_partitions()
        else:
            self.joins += 1
            state.join(f"{self.name}-{self.life}-{self.joins}")
            self.id_told = state.member_id
        self.has = frozenset(AssignedPartition(topic_id(topic), number) for topic, number in state.owned)
        if state.needs_heartbeat:
            self.next_beat_ms = now_ms


class SdkSimulation(Simulation):
    """The same faults as `Simulation`, but the SDK builds the heartbeats and handles the responses."""

    def __init__(self, seed: int, *, same_topics: bool) -> None:
        super().__init__(seed, same_topics=same_topics, breaks=True)
        self.members = [SdkClient(each.name, each.topics, each.instance_id, self.rng) for each in self.clients]
        self.clients = list(self.members)
        self.fenced = 0

    @property
    def image(self) -> MetadataImage:
        """The listener's topic metadata."""
        by_name = self.harness.topics.by_name
        return MetadataImage(topics_by_name=by_name, topics_by_id={each.topic_id: each for each in by_name.values()})

    def _send(self, request: pb.ConsumerGroupHeartbeatRequest) -> PendingReply[Any]:
        caller = MemberClient("c", "/h", makes_member_id=True, own_times=own_times(request), replaces_static=True)
        return self.harness.send(heartbeat_request(request, self.image), caller)

    def _leave_group(self, client: Client, _epoch: int) -> None:
        assert isinstance(client, SdkClient)
        client.has = frozenset()
        farewell = client.state.leave()
        if farewell is not None and not self._lost():
            try:
                self._send(farewell)
            except CoordinatorError:
                return

    def _beat(self, client: Client) -> None:
        assert isinstance(client, SdkClient)
        request = client.state.request()
        if not request.member_id:
            return
        client.request = request
        if self._lost():
            self._unreported(client)
            return
        try:
            ticket = self._send(request)
            if self.faults and self.rng.random() < 0.1:
                # Send the same request again; the client gets the second response.
                ticket = self._send(request)
        except CoordinatorError as error:
            self._refused(client, error)
            return
        client.waiting_for = (ticket, self.now_ms + REQUEST_TIMEOUT_MS)
        self._listen(client, *client.waiting_for)

    def _listen(self, client: Client, ticket: PendingReply[Any], until_ms: int) -> None:
        assert isinstance(client, SdkClient)
        answer = self.harness.answers.get(ticket)
        if not isinstance(answer, ConsumerGroupHeartbeatResponse) or self._lost():
            super()._listen(client, ticket, until_ms)
            return
        client.waiting_for = None
        found = heartbeat_response(answer, self.image)
        client.state.answered(client.request, found)
        client.epoch = client.state.epoch
        client.next_beat_ms = self.now_ms + found.heartbeat_interval_ms

    def _refused(self, client: Client, error: OttlaError) -> None:
        assert isinstance(client, SdkClient)
        client.next_beat_ms, client.waiting_for = self.now_ms + TICK_MS, None
        kinds = FencedMemberEpochError | UnknownMemberIdError | FencedInstanceIdError
        if isinstance(error, kinds):
            self.fenced += 1
            client.state.fenced(client.request)
