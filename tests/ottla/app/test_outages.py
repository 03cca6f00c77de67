"""After any cluster error at any await, an app resumes or raises to its program."""

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable, Generator, Iterator
from typing import Any

import grpc
import grpc.aio
import pytest

from ottla import App, AppError, Exponential, Message, Retry
from ottla.client.errors import BrokerError, DeliveryTimeoutError, NoBrokerError
from ottla.errors import ErrorCode
from ottla.retries.ports import NewRecord
from ottla.simulator.loop import simulate
from ottla.v1 import common_pb2
from tests.ottla.app.harness import Harness, Process

RECORDS = 12
AWAY_S = 10.0
LIMIT_S = 600.0


class Fault:
    """Makes every call of one method raise an error during a time window."""

    def __init__(self, method: str, error: Callable[[], BaseException], after_s: float) -> None:
        self._method = method
        self._error = error
        self._after_s = after_s
        self.raised = 0

    def raise_if_active(self, method: str) -> None:
        """Raise the error if this is the faulty method and the time window is open."""
        begins_s = 1000.0 + self._after_s
        if method == self._method and begins_s <= asyncio.get_running_loop().time() < begins_s + AWAY_S:
            self.raised += 1
            raise self._error()


class Faulty:
    """An object of the cluster whose coroutines may raise."""

    def __init__(self, target: Any, fault: Fault) -> None:
        self._target = target
        self._fault = fault

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        if name == "logs":
            return self
        if name == "follow":
            return lambda *given: Faulty(found(*given), self._fault)
        if not inspect.iscoroutinefunction(found):
            return found

        async def call(*given: Any, **named: Any) -> Any:
            self._fault.raise_if_active(f"{type(self._target).__name__}.{name}")
            result = await found(*given, **named)
            if name == "join":
                return Faulty(result, self._fault)
            return Delivery(result, self._fault) if name in ("send", "publish") else result

        return call


class Delivery:
    """The offset of a sent record, or an error."""

    def __init__(self, offset: Awaitable[int], fault: Fault) -> None:
        self._offset = offset
        self._fault = fault

    def __await__(self) -> Generator[Any, None, int]:
        self._fault.raise_if_active("delivery")
        return self._offset.__await__()


AT_START = [
    *(f"Process.{name}" for name in ("open", "join", "make_topic", "start_position", "ends")),
    *(f"SimMember.{name}" for name in ("subscribe", "committed")),
]
ALSO_LATER = [
    *(f"Process.{name}" for name in ("topic_id", "send", "read", "close")),
    *(f"SimMember.{name}" for name in ("poll_partitions", "commit", "unsubscribe", "stop")),
    "SlowTail.read",
    "delivery",
]
FAULTS = [(0.0, method) for method in AT_START + ALSO_LATER] + [(1.0, method) for method in ALSO_LATER]
FOR_ONE_PARTITION = {
    *(f"Process.{name}" for name in ("start_position", "send", "read")),
    *(f"SimMember.{name}" for name in ("commit", "committed")),
    "SlowTail.read",
    "delivery",
}


def refused(code: ErrorCode) -> BrokerError:
    return BrokerError(common_pb2.Error(code=common_pb2.ErrorCode.ValueType(code.value), message="no"))


OUTAGES: list[Callable[[], BaseException]] = [
    lambda: NoBrokerError("nobody responds"),
    lambda: DeliveryTimeoutError("not acknowledged"),
    lambda: refused(ErrorCode.COORDINATOR_NOT_AVAILABLE),
    lambda: refused(ErrorCode.UNKNOWN_SERVER_ERROR),
    lambda: grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, grpc.aio.Metadata(), grpc.aio.Metadata()),
    ConnectionResetError,
    TimeoutError,
    asyncio.CancelledError,
]
REFUSALS: list[Callable[[], BaseException]] = [
    lambda: AppError("wrong"),
    lambda: refused(ErrorCode.TOPIC_AUTHORIZATION_FAILED),
]
BUGS: list[Callable[[], BaseException]] = [
    lambda: RuntimeError("a bug"),
    lambda: ExceptionGroup("several", [KeyError("a bug"), TimeoutError()]),
]


async def play(fault: Fault) -> int:
    """Process all records, some at the second attempt. Returns how many were processed before the app ended."""
    harness, handled, stopped = Harness(1), set[int](), asyncio.Event()
    for number in range(RECORDS):
        harness.partition("orders", 0).append(NewRecord(b"%d" % (number % 5), b"", ()), 0)
    app = App("billing")

    @app.listen("orders", retry=Retry(attempts=50, backoff=Exponential("1s", "5s"), in_memory=1, outage_timeout="0s"))
    async def handle(message: Message) -> None:
        await asyncio.sleep(0.5)
        if message.attempt == 1 and message.offset % 3 == 0:
            raise ConnectionError("away")
        handled.add(message.offset)
        if len(handled) == RECORDS:
            stopped.set()

    cluster: Any = Faulty(Process(harness), fault)
    serving = await app.serve(cluster)
    async with asyncio.timeout(LIMIT_S):
        await serving.until(stopped)
    # A fault may also happen while the app stops.
    await app.stop()
    return len(handled)


@pytest.fixture(autouse=True)
def _quiet() -> Iterator[None]:
    logging.getLogger("ottla").setLevel(logging.CRITICAL + 1)
    yield
    logging.getLogger("ottla").setLevel(logging.NOTSET)


@pytest.mark.parametrize(("after_s", "method"), FAULTS)
@pytest.mark.level("ci")
def test_an_app_resumes_after_each_outage(method: str, after_s: float) -> None:
    for number, error in enumerate(OUTAGES):
        fault = Fault(method, error, after_s)
        assert simulate(play(fault)) == RECORDS, f"{method} raises {error()!r} ({number})"
        assert fault.raised


@pytest.mark.parametrize(("after_s", "method"), FAULTS)
@pytest.mark.level("ci")
def test_a_bug_ends_the_app_and_is_raised(method: str, after_s: float) -> None:
    for error in BUGS:
        with pytest.raises((RuntimeError, ExceptionGroup)):
            simulate(play(Fault(method, error, after_s)))


@pytest.mark.parametrize(("after_s", "method"), FAULTS)
@pytest.mark.level("ci")
def test_a_refusal_ends_the_app_unless_it_concerns_one_partition(method: str, after_s: float) -> None:
    """The work on one partition is retried, so that the work on the others continues."""
    for error in REFUSALS:
        fault = Fault(method, error, after_s)
        # The periodic commit is for all partitions, and an AppError there ends the app.
        ends_commits = (after_s, method) == (1.0, "SimMember.commit") and isinstance(error(), AppError)
        if method in FOR_ONE_PARTITION and not ends_commits:
            assert simulate(play(fault)) == RECORDS, f"{method} raises {error()!r}"
        else:
            with pytest.raises(type(error())):
                simulate(play(fault))
        assert fault.raised


def test_a_record_is_not_skipped_if_only_later_records_of_its_key_reach_the_retry_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    send, lost, handled = Process.send, list[NewRecord](), list[int]()

    async def time_out() -> int:
        raise DeliveryTimeoutError("not acknowledged")

    async def lose_first_copy(process: Process, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        if record.value == b"first" and not lost:
            lost.append(record)
            return time_out()
        return await send(process, topic, partition, record)

    async def run() -> None:
        harness, stopped, app = Harness(1), asyncio.Event(), App("billing")
        for value in (b"first", b"second", b"last"):
            harness.partition("orders", 0).append(NewRecord(b"ann", value, ()), 0)

        @app.listen("orders", retry=Retry(backoff=Exponential("1s", "5s"), in_memory=1, outage_timeout="0s"))
        async def handle(message: Message) -> None:
            if not lost:
                raise ConnectionError("away")
            handled.append(message.offset)
            if message.value == b"last":
                stopped.set()

        serving = await app.serve(Process(harness))
        async with asyncio.timeout(LIMIT_S):
            await serving.until(stopped)
        await app.stop()

    monkeypatch.setattr(Process, "send", lose_first_copy)
    simulate(run())
    assert handled == [0, 1, 2]
