"""A client of MessagingService.Consume that uses only the proto."""

import queue
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import grpc

from ottla.v1 import messaging_pb2 as pb
from tests.support.timeouts import LIMIT_S


class Stream:
    """One call. A thread collects its responses in lists that tests wait for."""

    def __init__(self, listener: Any, group: str, topics: Sequence[str] = (), **wanted: Any) -> None:
        self._say: queue.SimpleQueue[pb.ConsumeRequest | None] = queue.SimpleQueue()
        self.records: list[pb.ReceivedRecord] = []
        self.acked: list[str] = []
        self.lost: list[str] = []
        self.assigned: list[tuple[str, int]] = []
        self.leaving = False
        self.ended: grpc.RpcError | None = None
        self.say(subscribe=pb.Subscription(group=group, topics=topics, text=True, **wanted))
        self._call = listener.Consume(iter(self._say.get, None))
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        try:
            for answer in self._call:
                self.records += answer.records
                self.acked += answer.acked
                self.lost += answer.ack_lost
                self.leaving = self.leaving or answer.leaving
                if answer.assigned:
                    self.assigned = [(each.topic, each.partition) for each in answer.assigned]
        except grpc.RpcError as error:
            self.ended = error

    def say(self, **fields: Any) -> None:
        """Send a ConsumeRequest."""
        self._say.put(pb.ConsumeRequest(**fields))

    def ack(self, records: Iterable[pb.ReceivedRecord]) -> None:
        """Acknowledge the records."""
        self.say(ack=[each.ack_id for each in records])

    def half_close(self) -> None:
        """Close the sending side of the stream."""
        self._say.put(None)

    @property
    def has_ended(self) -> bool:
        """Whether the call is over, for whatever reason."""
        return not self._thread.is_alive()

    @property
    def texts(self) -> list[str]:
        """The values of all received records, in order."""
        return [each.record.value_text for each in self.records]

    def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition. Fails if the call ends with an error first."""
        ends_s = time.monotonic() + LIMIT_S
        while not condition():
            assert self.ended is None, self.ended
            assert time.monotonic() < ends_s, f"only {self.texts}, acked {len(self.acked)}"
            time.sleep(0.002)

    def take(self, count: int) -> list[pb.ReceivedRecord]:
        """Wait for the first `count` records, and return them."""
        self.until(lambda: len(self.records) >= count)
        return self.records[:count]

    def end(self) -> grpc.RpcError | None:
        """Wait until the server has ended the call. Returns its error, if any."""
        self._thread.join(LIMIT_S)
        assert not self._thread.is_alive(), "the call goes on"
        return self.ended

    def cancel(self) -> None:
        """Cancel the call, as if the client had died."""
        self._call.cancel()
        self._thread.join(LIMIT_S)
