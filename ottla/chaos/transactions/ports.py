"""A processor's interface to a client library."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.history import TransactionWrite
from ottla.chaos.scenario import TransactionWorkload

CALL_TIMEOUT_S = 10.0
"""How long a library retries before it reports an error."""


class ProcessorSetup(NamedTuple):
    """How to create a producer. Its input is `partition` of `client.topic`, with offsets in `client.group`."""

    client: ClientSetup
    transactional_id: str
    partition: int
    workload: TransactionWorkload


class TransactionalProducer(Protocol):
    """One instance of an application with a transactional id. All methods but `kill` raise ClientError."""

    async def connect(self) -> None:
        """Fence all earlier instances, and end their transaction."""
        ...

    async def kill(self) -> None:
        """End at once, without telling the cluster."""
        ...

    async def committed_offset(self) -> int:
        """Return where the input continues, once no transaction has a pending offset for it."""
        ...

    async def begin_transaction(self) -> None: ...

    async def send_records(self, writes: Sequence[TransactionWrite]) -> list[int]:
        """Return the offsets when all records are acknowledged; -1 for an unknown one."""
        ...

    async def send_offset(self, offset: int) -> None: ...

    async def end_transaction(self, *, commit: bool) -> None:
        """Commit or abort. Raises NotSentError if the transaction certainly is not committed."""
        ...
