"""Records pass from a thread to the producer's loop in order, with a bound, and with consistent futures."""

import asyncio
import threading
import time
from concurrent.futures import CancelledError, Future, wait

import pytest

from ottla.client.batches import RecordMetadata
from ottla.client.blocking.background_loop import BackgroundLoop
from ottla.client.blocking.handover import Handover
from ottla.client.cluster_view import Leader, TopicView
from ottla.client.errors import BufferFullError, ClientError, ClosedError, UndeliveredError
from ottla.client.producer import Producer
from tests.support.timeouts import LIMIT_S

NOWHERE = "127.0.0.1:1"
# Like ottla.sync: one loop for the life of the process.
BACKGROUND = BackgroundLoop()
BUFFER = 20_000


class Harness:
    """A producer that knows a topic and sends nothing; the test decides the outcome of its batches."""

    def __init__(self, max_block_s: float = LIMIT_S) -> None:
        self.producer = BACKGROUND.run_blocking(self._made(max_block_s))
        self.records = Handover(self.producer, BACKGROUND.loop)

    async def _made(self, max_block_s: float) -> Producer:
        made = Producer(NOWHERE, buffer_memory=BUFFER, max_block_s=max_block_s)
        made._view.topics["t"] = TopicView("id", leaders=[Leader(1, 0)])
        return made

    def send(self, value: bytes = b"v") -> Future[RecordMetadata]:
        return self.records.send("t", None, value, 0, (), 1)

    def settle(self, error: Exception | None = None) -> None:
        """Acknowledge all sent records, or fail them with `error`."""

        async def work() -> None:
            await self.records._take_all()
            queue = self.producer._sender.queue("t", 0)
            base = 0
            for batch in tuple(queue.waiting):
                if error is None:
                    batch.acknowledged(base, -1)
                else:
                    batch.failed(error)
                base += batch.count
                self.producer._sender._done(queue, batch)
            # The futures are completed in the next iteration of the loop.
            await asyncio.sleep(0)

        BACKGROUND.run_blocking(work())


@pytest.fixture
def harness() -> Harness:
    return Harness()


def test_records_are_taken_in_the_order_in_which_a_thread_sent_them(harness: Harness) -> None:
    sent = [harness.send() for _ in range(50)]
    harness.settle()
    assert [each.result(0).offset for each in sent] == list(range(50))


def test_futures_can_be_waited_for_in_every_way_that_python_has(harness: Harness) -> None:
    called: list[int] = []
    early, late, unseen = harness.send(), harness.send(), harness.send()
    early.add_done_callback(lambda done: called.append(done.result().offset))
    looking = threading.Thread(target=lambda: called.append(late.result(LIMIT_S).offset))
    looking.start()
    assert not early.done()
    harness.settle()
    looking.join(LIMIT_S)
    assert sorted(called) == [0, 1]
    assert wait([early, late, unseen], LIMIT_S).not_done == set()
    assert unseen.exception() is None


def test_waiting_for_many_records_does_not_block_the_loop(harness: Harness) -> None:
    """`concurrent.futures.wait` takes the locks of all futures, one after the other."""
    held = threading.Event()
    BACKGROUND.loop.call_soon_threadsafe(held.wait, LIMIT_S)
    first, second = harness.send(), harness.send()
    assert not first.done()
    with first._condition:
        held.set()
        while not first._is_taken:
            time.sleep(0.001)
        looking = threading.Thread(target=second.done, daemon=True)
        looking.start()
        looking.join(LIMIT_S)
        assert not looking.is_alive()
    harness.settle()
    assert wait([first, second], LIMIT_S).not_done == set()


def test_a_callback_may_send_and_is_told_that_it_cannot_wait(harness: Harness) -> None:
    """The callback runs in the event loop, so waiting would deadlock."""
    told: list[object] = []

    def answered(_: Future[RecordMetadata]) -> None:
        told.append(harness.send())
        try:
            BACKGROUND.run_blocking(harness.records.flush())
        except ClientError as error:
            told.append(str(error))
        try:
            while True:
                harness.send(b"x" * 1000)
        except BufferFullError as error:
            told.append(error)

    harness.send().add_done_callback(answered)
    harness.settle()
    harness.settle()
    again, flushed, full = told
    assert isinstance(again, Future)
    assert again.result(0).offset == 0
    assert "use another thread" in str(flushed)
    assert isinstance(full, BufferFullError)


def test_a_record_cancelled_before_the_handover_is_not_sent(harness: Harness) -> None:
    held = threading.Event()
    BACKGROUND.loop.call_soon_threadsafe(held.wait, LIMIT_S)
    first, second = harness.send(), harness.send()
    assert first.cancel()
    held.set()
    harness.settle()
    assert second.result(0).offset == 0
    with pytest.raises(CancelledError):
        first.result(0)


def test_send_blocks_while_the_buffer_is_full(harness: Harness) -> None:
    sent: list[Future[RecordMetadata]] = []
    sending = threading.Thread(target=lambda: sent.extend(harness.send(b"x" * 1000) for _ in range(40)))
    sending.start()
    held_back = 0
    while sending.is_alive():
        if harness.records._waiting:
            assert harness.records._held_bytes + harness.producer.used_memory < BUFFER + 2000
            held_back += 1
            harness.settle()
        time.sleep(0.001)
    assert held_back
    harness.settle()
    assert len([each.result(0) for each in sent]) == 40


class _Noted(bytes):
    """A value that counts how many of its instances were freed."""

    gone = 0

    def __del__(self) -> None:
        _Noted.gone += 1


def test_futures_do_not_keep_their_records_alive(harness: Harness) -> None:
    """Otherwise `buffer_memory` would not limit memory: programs collect their futures and check them at the end."""
    kept = [harness.send(_Noted(b"x")) for _ in range(3)]
    harness.settle()
    assert _Noted.gone == 3
    assert [each.result(0).offset for each in kept] == [0, 1, 2]


def test_send_times_out_when_the_buffer_stays_full(harness: Harness) -> None:
    harness.producer.max_block_s = 0.01
    sent = []
    while harness.records._held_bytes + harness.producer.used_memory < BUFFER:
        sent.append(harness.send(b"x" * 1000))
    with pytest.raises(BufferFullError, match="sends records faster"):
        harness.send()
    assert 10 < len(sent) < 20
    harness.settle()


def test_flush_and_close_report_unobserved_failures(harness: Harness, caplog: pytest.LogCaptureFixture) -> None:
    refused = ClientError("no room on the disk")
    heard = harness.send()
    harness.settle(refused)
    assert heard.exception(0) is refused
    BACKGROUND.run_blocking(harness.records.flush())

    for _ in range(3):
        harness.send()
    harness.settle(refused)
    with pytest.raises(UndeliveredError, match=r"3 records were not delivered.*no room on the disk"):
        BACKGROUND.run_blocking(harness.records.flush())
    assert len(caplog.records) == 1
    # The failure is reported only once.
    BACKGROUND.run_blocking(harness.records.stop())


def test_the_last_record_is_sent_before_closing(harness: Harness) -> None:
    """The loop has not picked up the record yet when `stop` is called."""
    sent: list[Future[RecordMetadata]] = []

    async def last_words() -> None:
        sent.append(harness.send())
        await harness.records.stop()

    async def begin() -> asyncio.Task[None]:
        saying = asyncio.create_task(last_words())
        await asyncio.sleep(0)
        return saying

    async def end(saying: asyncio.Task[None]) -> None:
        await saying

    saying = BACKGROUND.run_blocking(begin())
    harness.settle()
    assert sent[0].result(0).offset == 0
    BACKGROUND.run_blocking(end(saying))


def test_send_after_close_raises_an_error(harness: Harness) -> None:
    BACKGROUND.run_blocking(harness.records.stop())
    with pytest.raises(ClosedError):
        harness.send()


def test_an_abandoned_close_leaves_no_future_pending(harness: Harness) -> None:
    sent = harness.send()

    async def close() -> None:
        async with asyncio.timeout(0.01):
            await harness.records.stop()

    with pytest.raises(TimeoutError):
        BACKGROUND.run_blocking(close())
    assert isinstance(sent.exception(LIMIT_S), ClosedError)


def test_sends_to_a_broken_producer_fail(harness: Harness) -> None:
    """The record passed the checks in `send`, and the producer has died since."""
    held = threading.Event()
    BACKGROUND.loop.call_soon_threadsafe(held.wait, LIMIT_S)
    sent = harness.send()
    harness.producer._background._error = broken = ClientError("a bug")
    held.set()
    assert sent.exception(LIMIT_S) is broken
