"""A connection's responses keep the request order, and are batched when ready together."""

import asyncio
import struct
from collections.abc import Iterable
from typing import Any

from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.listeners.kafka.apis.dispatcher import ApiDispatcher
from ottla.cluster.listeners.kafka.connection import KafkaConnection
from ottla.cluster.listeners.kafka.response_slot import OrderedResponseSlot
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.wire.headers import decode_request_header
from tests.support.kafka_connection import produce, with_listener


class Waiting(ApiDispatcher):
    """A dispatcher that accepts produce requests and leaves it to the test to answer them."""

    def __init__(self) -> None:
        self.produce: Any = self
        self.clients = ClientTraffic()
        self.slots: list[OrderedResponseSlot] = []

    def header(self, frame: memoryview) -> Any:
        """Decode the header as that of a produce request."""
        return decode_request_header(frame, flexible=False)

    def handle_produce(
        self, _client: object, _header: object, _frame: object, slot: OrderedResponseSlot, _: object
    ) -> None:
        """Save the slot for the response."""
        self.slots.append(slot)


class Wire(asyncio.Transport):
    """A transport that records what each system call would write."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[bytes] = []

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        """Record one system call."""
        pieces = list(list_of_data)
        assert all(pieces), "asyncio tries forever to send an empty one"
        self.calls.append(b"".join(pieces))

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the buffer is never full."""

    def get_write_buffer_size(self) -> int:
        """Return 0: everything is sent at once."""
        return 0

    def is_closing(self) -> bool:
        """The transport never closes."""
        return False

    def resume_reading(self) -> None:
        """Do nothing: there is no socket to read from."""

    def close(self) -> None:
        """Do nothing: there is no socket to close."""


def framed(*answers: bytes) -> bytes:
    return b"".join(struct.pack(">i", len(each)) + each for each in answers)


def asked(listener: KafkaListener, count: int) -> tuple[Wire, list[OrderedResponseSlot]]:
    """Feed `count` requests to a new connection. Returns its transport and the response slots."""
    listener.dispatcher = dispatcher = Waiting()
    wire = Wire()
    connection = KafkaConnection(listener)
    connection.connection_made(wire)
    for number in range(count):
        request = produce(number)
        connection.get_buffer(-1)[: len(request)] = request
        connection.buffer_updated(len(request))
    return wire, dispatcher.slots


def test_the_acks_of_one_commit_are_sent_together_and_in_order() -> None:
    async def use(listener: KafkaListener) -> None:
        wire, (first, second, third, fourth) = asked(listener, 4)
        for slot, answer in ((second, b"2"), (first, b"1"), (third, b"3")):
            slot.answer([answer])
        await asyncio.sleep(0)
        assert wire.calls == [framed(b"1", b"2", b"3")]
        # A client that waits for a single answer gets it without another turn of the loop.
        fourth.answer([b"4"])
        assert wire.calls[1:] == [framed(b"4")]

    asyncio.run(with_listener(use))


def test_records_at_the_end_of_an_answer_leave_nothing_that_could_not_be_sent() -> None:
    """Old Fetch versions end with the records. The empty piece after them kept the connection from closing."""

    async def use(listener: KafkaListener) -> None:
        wire, (slot,) = asked(listener, 1)
        slot.answer([b"head", memoryview(b"records"), bytearray()])
        assert wire.calls == [framed(b"headrecords")]

    asyncio.run(with_listener(use))
