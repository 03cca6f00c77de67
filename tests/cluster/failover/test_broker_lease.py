"""The lease binds the broker too, starts at the request, and ends cleanly only with the controller's consent."""

import asyncio
from collections.abc import Awaitable, Callable
from uuid import UUID

import pytest
import structlog.testing

from ottla.cluster.clocks.cluster_clock import ClusterClock, LocalSystemClock
from ottla.cluster.failover.broker_lease import FREQUENT_LAPSES_MS, GRACE_S, MAX_HEARTBEATS_IN_FLIGHT, BrokerLease
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.degradation import Measurements
from ottla.kraft.metadata.errors import (
    DuplicateBrokerRegistrationError,
    InconsistentClusterIdError,
    StaleBrokerEpochError,
    UnsupportedMetadataLevelError,
)
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.replies import BrokerRegistered, HeartbeatReply, Reply
from ottla.kraft.metadata.requests import BrokerHeartbeat, RegisterBrokerRequest
from ottla.kraft.metadata_cache import MetadataCache
from ottla.simulator.cluster import until
from ottla.simulator.loop import simulate

SESSION_MS = 600
HEARTBEAT_MS = 100


class Controller:
    """A controller with scripted responses. delay_s: the response time. told: the new broker epochs that were reported.
    turned: whether the lease held each time its start or end was reported."""

    def __init__(self) -> None:
        self.node_id = 1
        self.broker_epoch = -1
        self.registrations = 0
        self.heartbeats: list[BrokerHeartbeat] = []
        self.told: list[int] = []
        self.turned: list[bool] = []
        self.refusal: OttlaError | None = None
        self.reply = HeartbeatReply(fenced=False, caught_up=True)
        self.delay_s = 0.0
        self.asking = 0
        self.asked_at_once = 0

    def registration(self) -> RegisterBrokerRequest:
        """Return the broker's registration request, as Incarnation does."""
        return RegisterBrokerRequest(
            node_id=1, cluster_id="c", incarnation=UUID(int=1), listeners={}, min_metadata_level=1, max_metadata_level=1
        )

    async def call(self, request: object, timeout_s: float) -> Reply:
        reply = self.reply
        self.asking += 1
        self.asked_at_once = max(self.asked_at_once, self.asking)
        await asyncio.sleep(min(self.delay_s, timeout_s))
        self.asking -= 1
        refusal = OttlaError("no answer in time") if self.delay_s > timeout_s else self.refusal
        if isinstance(request, RegisterBrokerRequest):
            if refusal is not None and refusal.code != ErrorCode.STALE_BROKER_EPOCH:
                raise refusal
            self.refusal = None
            self.registrations += 1
            return BrokerRegistered(broker_epoch=self.registrations, cluster_id="c")
        assert isinstance(request, BrokerHeartbeat)
        self.heartbeats.append(request)
        if refusal is not None:
            raise refusal
        return reply


Work = Callable[[BrokerLease, Controller], Awaitable[None]]


def run(work: Work) -> None:
    """Run `work` after the first renewal, while the broker keeps renewing its lease."""

    async def running() -> None:
        controller = Controller()
        lease = made(controller)
        task = asyncio.get_running_loop().create_task(lease.run_lease_renewals())
        await until(lambda: lease.holds, 5.0, "a lease")
        await work(lease, controller)
        task.cancel()
        await asyncio.wait([task])

    simulate(running())


def made(controller: Controller) -> BrokerLease:
    clock = ClusterClock(LocalSystemClock())
    clock.is_compared = True
    lease = BrokerLease(
        controller,
        controller,
        MetadataCache(MetadataImage(offset=7)),
        clock,
        heartbeat_interval_ms=HEARTBEAT_MS,
        session_timeout_ms=SESSION_MS,
        suspect_ms=HEARTBEAT_MS,
        unrivalled_until_ms=lambda: None,
        is_only_voter=lambda: False,
        has_damage=lambda: False,
        measure=Measurements,
    )
    lease.on_registration.add(lambda: controller.told.append(controller.broker_epoch))
    for turn in (lease.on_begin, lease.on_lapse):
        turn.add(lambda: controller.turned.append(lease.holds))
    return lease


def test_a_lease_ends_with_the_session_when_nobody_confirms_it() -> None:
    """I7."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        controller.refusal = OttlaError("silence")
        held = []
        for _ in range(2):
            await asyncio.sleep(SESSION_MS / 1000 * 0.7)
            held.append(lease.holds)
        assert held == [True, False]

    run(work)


@pytest.mark.parametrize("deposed", [True, False])
def test_the_lapse_and_the_start_of_a_lease_are_reported_at_once(deposed: bool) -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        await asyncio.sleep(3 * SESSION_MS / 1000)
        assert controller.turned == [True]
        controller.refusal = OttlaError("silence")
        if deposed:
            lease.deposed()
        await until(lambda: not lease.holds, 5.0, "the end")
        await asyncio.sleep(0.002)
        assert controller.turned == [True, False]
        controller.refusal = None
        await until(lambda: lease.holds, 5.0, "another lease")
        await asyncio.sleep(0.002)
        assert controller.turned == [True, False, True]

    run(work)


async def lapse(lease: BrokerLease, controller: Controller, seconds: float) -> None:
    """Keep the controller silent until the lease has been gone for this long, and wait for its renewal."""
    controller.refusal = OttlaError("silence")
    await until(lambda: not lease.holds, 5.0, "a lapse")
    await asyncio.sleep(seconds)
    controller.refusal = None
    await until(lambda: lease.holds, 5.0, "another lease")


def test_a_lease_ends_only_if_one_lapse_outlasts_the_grace_period() -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        ends: list[bool] = []
        lease.on_end.add(lambda: ends.append(lease.has_ended))
        for _ in range(3):
            await lapse(lease, controller, 0.8 * GRACE_S)
        assert ends == []
        await lapse(lease, controller, 1.1 * GRACE_S)
        assert (ends, lease.has_ended) == ([True], False)

    run(work)


def test_a_failed_disk_ends_a_lapsed_lease_at_once() -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        controller.refusal = OttlaError("silence")
        await until(lambda: not lease.holds, 5.0, "a lapse")
        assert not lease.has_ended
        lease.give_up()
        await asyncio.sleep(0.002)
        assert lease.has_ended

    run(work)


@pytest.mark.parametrize(("pause_ms", "warnings"), [(1000, 1), (FREQUENT_LAPSES_MS // 2, 0)])
def test_frequent_lapses_cause_one_warning_with_the_remedies(pause_ms: int, warnings: int) -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        with structlog.testing.capture_logs() as lines:
            for _ in range(5):
                await lapse(lease, controller, 0.1)
                await asyncio.sleep(pause_ms / 1000)
        hints = [line["hint"] for line in lines if line["event"] == "the lease expires repeatedly"]
        assert len(hints) == warnings
        assert all("more CPU" in hint and "broker.session.timeout.ms" in hint for hint in hints)

    run(work)


def test_a_response_after_more_than_half_a_session_renews_the_lease() -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        controller.refusal = OttlaError("silence")
        await until(lambda: not lease.holds, 5.0, "a lapse")
        controller.refusal, controller.delay_s = None, 0.6 * SESSION_MS / 1000
        await until(lambda: lease.holds, 5.0, "another lease")

    run(work)


def test_a_lease_counts_from_the_request_and_not_from_the_response() -> None:
    """I7: the controller's session may have started when the request was sent, and the response may be delayed."""

    late_s = 0.4 * SESSION_MS / 1000

    async def work(lease: BrokerLease, controller: Controller) -> None:
        loop = asyncio.get_running_loop()
        controller.delay_s = late_s
        await asyncio.sleep(1.0)
        controller.refusal = OttlaError("silence")
        silent_s = loop.time()
        await until(lambda: not lease.holds, 5.0, "the end of the lease")
        assert loop.time() - silent_s <= SESSION_MS / 1000 - late_s + 0.01

    run(work)


def test_controller_silence_and_its_end_are_reported_once() -> None:
    async def work(_lease: BrokerLease, controller: Controller) -> None:
        with structlog.testing.capture_logs() as said:
            controller.refusal = OttlaError("silence")
            await asyncio.sleep(3 * SESSION_MS / 1000)
            controller.refusal = None
            await asyncio.sleep(3 * HEARTBEAT_MS / 1000)
        assert [each["event"] for each in said] == ["lease not renewed", "lease expired", "lease renewed"]

    run(work)


@pytest.mark.parametrize(("leaving", "lines"), [(False, ["lease expired", "lease renewed"]), (True, [])])
def test_a_short_expiry_is_reported_unless_the_node_stops(leaving: bool, lines: list[str]) -> None:
    """A short expiry makes requests fail, so the log must explain the errors that clients see."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        with structlog.testing.capture_logs() as said:
            if leaving:
                lease.leave()
            controller.delay_s = 2 * HEARTBEAT_MS / 1000
            lease.deposed()
            await until(lambda: controller.turned == [True, False, True], 5.0, "an expiry and a renewal")
        assert [each["event"] for each in said] == lines

    run(work)


def test_late_responses_keep_a_lease_alive() -> None:
    """A busy controller takes longer than the heartbeat interval to respond."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        controller.delay_s = 0.45 * SESSION_MS / 1000
        loop = asyncio.get_running_loop()
        end_s = loop.time() + 5.0
        while loop.time() < end_s:
            assert lease.holds
            await asyncio.sleep(0.01)
        assert 2 < controller.asked_at_once <= MAX_HEARTBEATS_IN_FLIGHT

    run(work)


def test_an_out_of_order_response_is_ignored() -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        controller.delay_s, controller.reply = 0.22, HeartbeatReply(fenced=True, caught_up=True)
        asked = len(controller.heartbeats)
        await until(lambda: controller.asking == 1, 5.0, "a question")
        controller.delay_s, controller.reply = 0.0, HeartbeatReply(fenced=False, caught_up=True)
        await until(lambda: len(controller.heartbeats) > asked + 1, 5.0, "the answers")
        end_s = asyncio.get_running_loop().time() + 0.3
        while asyncio.get_running_loop().time() < end_s:
            assert lease.unfenced.is_set()
            await asyncio.sleep(0.001)

    run(work)


def test_a_broker_that_the_controller_does_not_know_registers_again() -> None:
    """KIP-903: the broker tells its leaders only when it has received a new broker epoch."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        controller.refusal = StaleBrokerEpochError("another epoch is registered")
        await until(lambda: controller.broker_epoch == 2, 5.0, "another registration")
        await until(lambda: controller.heartbeats[-1].broker_epoch == 2, 5.0, "a heartbeat with it")
        assert controller.told == [1, 2]
        controller.registrations -= 1
        controller.refusal = StaleBrokerEpochError("it is the same, after all")
        await until(lambda: controller.registrations == 2, 5.0, "the same registration again")
        await asyncio.sleep(0.01)
        assert controller.told == [1, 2]

    run(work)


def test_fence_and_shutdown_requests_are_sent_at_once() -> None:
    """S1 and controlled shutdown: the requests do not wait for the next scheduled heartbeat."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        before = len(controller.heartbeats)
        for wish in (lease.give_up, lease.leave):
            wish()
            await asyncio.sleep(0.001)
        told = [(each.wants_fence, each.wants_shutdown) for each in controller.heartbeats]
        assert told[before - 1 : before + 2] == [(False, False), (True, False), (True, True)]

    run(work)


def test_the_fenced_state_follows_the_last_controller_response() -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        assert lease.unfenced.is_set()
        controller.reply = HeartbeatReply(fenced=True, caught_up=True)
        await asyncio.sleep(2 * HEARTBEAT_MS / 1000)
        assert not lease.unfenced.is_set()
        controller.reply = HeartbeatReply(fenced=False, caught_up=True)
        await until(lease.unfenced.is_set, 1.0, "the end of the fence")

    run(work)


def test_a_broker_is_released_only_when_it_may_stop() -> None:
    """KIP-841."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        loop = asyncio.get_running_loop()
        lease.leave()
        began_s = loop.time()
        assert not await lease.released(1.0)
        assert loop.time() - began_s >= 1.0
        controller.reply = HeartbeatReply(fenced=True, caught_up=True, may_stop=True)
        assert await lease.released(1.0)

    run(work)


def test_shutdown_does_not_wait_without_a_controller() -> None:
    async def work(lease: BrokerLease, controller: Controller) -> None:
        loop = asyncio.get_running_loop()
        controller.refusal = OttlaError("silence")
        lease.leave()
        began_s = loop.time()
        assert not await lease.released(60.0)
        assert loop.time() - began_s < 2 * SESSION_MS / 1000

    run(work)


@pytest.mark.parametrize("error", [InconsistentClusterIdError, UnsupportedMetadataLevelError])
@pytest.mark.virtual_time
async def test_a_fatal_error_stops_the_broker(error: type[OttlaError]) -> None:
    """I9: retrying forever would hide the error from the operator."""

    controller = Controller()
    controller.refusal = error("no")
    with pytest.raises(error):
        async with asyncio.timeout(10.0):
            await made(controller).run_lease_renewals()


@pytest.mark.virtual_time
async def test_other_errors_are_retried() -> None:
    """The previous incarnation of this broker may not have been fenced yet."""

    controller = Controller()
    controller.refusal = DuplicateBrokerRegistrationError("it lives")
    lease = made(controller)
    task = asyncio.get_running_loop().create_task(lease.run_lease_renewals())
    await asyncio.sleep(1.0)
    assert not lease.registered.is_set()
    controller.refusal = None
    await until(lease.registered.is_set, 1.0, "the registration")
    task.cancel()
    await asyncio.wait([task])


def test_a_deposed_controller_shortens_its_own_broker_lease() -> None:
    """A lease that it granted itself while cut off from the majority expires with the successor's short lease."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        controller.refusal = OttlaError("nobody leads")
        loop = asyncio.get_running_loop()
        lease.deposed()
        deposed_s = loop.time()
        assert lease.holds
        await until(lambda: not lease.holds, 5.0, "the end of the lease")
        assert loop.time() - deposed_s < SESSION_MS / 2000
        controller.refusal = None
        await until(lambda: lease.holds, 5.0, "a lease from the successor")

    run(work)


def test_a_slow_response_does_not_delay_the_next_heartbeat() -> None:
    async def work(_lease: BrokerLease, controller: Controller) -> None:
        controller.delay_s = HEARTBEAT_MS / 1000 * 0.9
        loop = asyncio.get_running_loop()
        before, began_s = len(controller.heartbeats), loop.time()
        await until(lambda: len(controller.heartbeats) >= before + 10, 5.0, "ten heartbeats")
        assert loop.time() - began_s < 11.5 * HEARTBEAT_MS / 1000

    run(work)


def test_a_broker_stops_serving_before_it_asks_to_be_fenced() -> None:
    """As soon as the controller gets the request, the partitions of this broker's consumers go to other consumers."""

    async def work(lease: BrokerLease, controller: Controller) -> None:
        told: list[tuple[bool, int]] = []
        lease.on_service.add(lambda serves: told.append((serves, len(controller.heartbeats))))
        asked = len(controller.heartbeats)
        lease.cannot_follow(True)
        assert told == [(False, asked)]
        await asyncio.sleep(SESSION_MS / 1000)
        lease.cannot_follow(False)
        assert len(told) == 1, "the controller has not said yet that it is not fenced"
        await until(lambda: lease.in_service, 5.0, "the end of the fence")
        lease.give_up()
        assert [serves for serves, _ in told] == [False, True, False]

    run(work)
