"""A member whose program blocks its event loop."""

import asyncio
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock

import grpc
import pytest

from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.group_member import GroupMembership
from ottla.client.liveness.blocked_heartbeats import BlockedHeartbeats
from ottla.client.liveness.loop_watch import LoopWatch
from ottla.client.membership_state import MemberSettings
from ottla.errors import ErrorCode
from ottla.v1 import common_pb2
from ottla.v1 import groups_pb2 as pb
from tests.support.timeouts import LIMIT_S


class Coordinator:
    """Records the epochs of heartbeats. moved: it responds with NOT_COORDINATOR until it gets a FindCoordinator."""

    def __init__(self) -> None:
        self.epochs: list[int] = []
        self.moved = True
        self.port = 0

    def find(self, request: pb.FindCoordinatorRequest, _: object) -> pb.FindCoordinatorResponse:
        self.moved = False
        found = pb.FoundCoordinator(group_id=request.group_ids[0], host="127.0.0.1", port=self.port)
        return pb.FindCoordinatorResponse(coordinators=[found])

    def heartbeat(self, request: pb.ConsumerGroupHeartbeatRequest, _: object) -> pb.ConsumerGroupHeartbeatResponse:
        if self.moved:
            code = common_pb2.ErrorCode.ValueType(ErrorCode.NOT_COORDINATOR.value)
            return pb.ConsumerGroupHeartbeatResponse(error=common_pb2.Error(code=code))
        self.epochs.append(request.member_epoch)
        # The thread does not confirm the new epoch.
        return pb.ConsumerGroupHeartbeatResponse(member_epoch=request.member_epoch + 1)


@pytest.fixture
def coordinator() -> Iterator[Coordinator]:
    """Listens on a port of its own."""
    found = Coordinator()
    methods: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
        "FindCoordinator": grpc.unary_unary_rpc_method_handler(
            found.find, pb.FindCoordinatorRequest.FromString, pb.FindCoordinatorResponse.SerializeToString
        ),
        "ConsumerGroupHeartbeat": grpc.unary_unary_rpc_method_handler(
            found.heartbeat,
            pb.ConsumerGroupHeartbeatRequest.FromString,
            pb.ConsumerGroupHeartbeatResponse.SerializeToString,
        ),
    }
    with ThreadPoolExecutor(2) as threads:
        server = grpc.server(threads)
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("ottla.v1.GroupService", methods),))
        found.port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        yield found
        server.stop(None).wait()


def test_heartbeats_continue_while_the_event_loop_is_blocked(
    coordinator: Coordinator, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ottla.client.liveness.blocked_heartbeats.TIMEOUT_S", LIMIT_S)

    async def work() -> None:
        view, rng = ClusterView(f"127.0.0.1:{coordinator.port}"), random.Random(1)
        link = CoordinatorLink(view, "g", rng)
        settings = MemberSettings("g", None, "c", "", 10_000, 10, 600_000)
        member = GroupMembership(settings, link, rng, lambda: None)
        member.state.subscribe(["orders"])
        member.state.join("m")
        member.state.epoch = 7
        member.last_request = member.state.request()
        heartbeats = BlockedHeartbeats(member, link, view, every_s=0.01)
        with pytest.raises(grpc.aio.AioRpcError):
            # This chooses the network, as the start of a consumer does.
            await view.refresh([])
        began_s = time.perf_counter()
        heartbeats.start()
        while len(coordinator.epochs) < 3 and time.perf_counter() < began_s + LIMIT_S:
            time.sleep(0.01)  # noqa: ASYNC251 - as a careless program does
        heartbeats._watch.stop()
        heartbeats.blocked(599)
        assert len(coordinator.epochs) >= 3
        assert set(coordinator.epochs) == {7}
        # After max_poll_interval_ms the member leaves.
        heartbeats.blocked(601)
        assert -1 in coordinator.epochs
        heartbeats.stop()
        await view.close()

    asyncio.run(work())


def test_a_heartbeat_that_races_with_stop_raises_nothing(coordinator: Coordinator) -> None:
    member = Mock(settings=MemberSettings("g", None, "c", "", 10_000, 0, 1_000))
    member.last_request = pb.ConsumerGroupHeartbeatRequest(member_id="m")
    heartbeats = BlockedHeartbeats(
        member, Mock(address=f"127.0.0.1:{coordinator.port}"), Mock(known_addresses=(), config=None)
    )
    heartbeats.blocked(0)
    heartbeats.stop()
    heartbeats.blocked(0)


def test_a_loop_that_responds_is_not_reported_as_blocked(monkeypatch: pytest.MonkeyPatch) -> None:
    """This loop responds at once. A real one may be late on a busy host, and would rightly be reported."""
    observer, responses = Mock(), threading.Semaphore(0)

    def call_at_once(respond: Any) -> None:
        respond()
        responses.release()

    loop = Mock(call_soon_threadsafe=call_at_once)
    monkeypatch.setattr(asyncio, "get_running_loop", lambda: loop)
    watch = LoopWatch("test", observer, every_s=0.001)
    watch.start()
    assert all(responses.acquire(timeout=LIMIT_S) for _ in range(3))
    watch.stop()
    observer.blocked.assert_not_called()
