"""A client without an SDK, which writes each transaction with one call of PublishAtomic."""

from collections.abc import Sequence

from ottla.chaos.clients.messaging import MessagingClient
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.history import TransactionWrite
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb


class AtomicPublisher(MessagingClient):
    """Implements TransactionalProducer for a processor without input."""

    def __init__(self, setup: ClientSetup) -> None:
        super().__init__(setup)
        self._request = pb.PublishAtomicRequest()

    async def kill(self) -> None:
        await self.disconnect()

    async def committed_offset(self) -> int:
        raise NotImplementedError

    async def send_offset(self, offset: int) -> None:
        raise NotImplementedError

    async def begin_transaction(self) -> None:
        self._request = pb.PublishAtomicRequest()

    async def send_records(self, writes: Sequence[TransactionWrite]) -> list[int]:
        for topic, partition, value, key, _ in writes:
            record = log_pb2.Record(key=key.encode() or None, value=value.encode())
            self._request.publishes.add(topic=topic, partition=partition, records=[record])
            self._request.request_id = f"{topic} {value}"
        return [-1] * len(writes)

    async def end_transaction(self, *, commit: bool) -> None:
        if commit:
            await self._call_with_retries("PublishAtomic", self._request)
