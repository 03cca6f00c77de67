"""The blocking version of `ottla.Consumer`."""

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from types import TracebackType
from typing import Any, Self

from ottla.client.blocking.background_loop import background, call_in_loop
from ottla.client.blocking.method import blocking, settings_of
from ottla.client.consumer import Consumer as AsyncConsumer
from ottla.client.errors import ClientError
from ottla.client.fetching.end_offsets import EndOffsets
from ottla.client.fetching.partition_reader import PartitionRecords, Start
from ottla.client.group_session import GroupSession
from ottla.client.records import ConsumerRecord, TopicPartition


class Consumer:
    """`ottla.Consumer` with blocking methods and the same settings."""

    @settings_of(AsyncConsumer)
    def __init__(self, *args: Any, **settings: Any) -> None:
        async def start() -> AsyncConsumer:
            return await AsyncConsumer(*args, **settings).start()

        self._client = background.run_blocking(start())
        self._outer_error = sys.exception()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        background.run_blocking(self._client.__aexit__(kind, error, traceback))

    partitions_of = blocking(AsyncConsumer.partitions_of)

    def assign(self, partitions: Iterable[tuple[str, int]], *, start: Start | None = None) -> None:
        """Consume these partitions, instead of those assigned before."""
        background.run_blocking(call_in_loop(lambda: self._client.assign(partitions, start=start)))

    subscribe = blocking(AsyncConsumer.subscribe)

    def unsubscribe(self) -> None:
        """Leave the group. The program may then call `subscribe` or `assign`."""
        self._note_leaving()
        background.run_blocking(self._client.unsubscribe())

    def _note_leaving(self) -> None:
        # The loop's thread cannot see the exception of this one.
        self._client.last_poll.note_leaving(sys.exception(), self._outer_error)

    @property
    def subscription(self) -> list[str]:
        """Return the subscribed topics."""
        return self._client.subscription

    @property
    def assignment(self) -> list[TopicPartition]:
        """Return the assigned partitions."""
        return self._client.assignment

    @property
    def paused(self) -> list[TopicPartition]:
        """Return the paused partitions."""
        return self._client.paused

    @property
    def member_id(self) -> str:
        """The member id that the coordinator has assigned."""
        return self._client.member_id

    @property
    def last_error(self) -> Exception | None:
        """The last error, which may explain why no records arrive."""
        return self._client.last_error

    @property
    def group_session(self) -> GroupSession:
        """Internal: lets a transaction commit this consumer's positions."""
        return self._client.group_session

    commit = blocking(AsyncConsumer.commit)

    committed = blocking(AsyncConsumer.committed)

    def seek(self, partition: tuple[str, int], offset: Start) -> None:
        """Continue a partition at another offset."""
        background.call(lambda: self._client.seek(partition, offset))

    def pause(self, partition: tuple[str, int]) -> None:
        """Return no records of a partition until `resume`."""
        background.call(lambda: self._client.pause(partition))

    def resume(self, partition: tuple[str, int]) -> None:
        """Resume a paused partition."""
        background.call(lambda: self._client.resume(partition))

    def position(self, partition: tuple[str, int]) -> int | None:
        """Return the offset of the next record."""
        return self._client.position(partition)

    def lag(self, partition: tuple[str, int]) -> int | None:
        """Return the number of records between the position and the last known end."""
        return self._client.lag(partition)

    offsets = blocking(AsyncConsumer.offsets)

    def poll(self, timeout_s: float = 1.0, max_records: int = 500) -> list[ConsumerRecord]:
        """Return records as soon as there are any; see `ottla.Consumer.poll`."""
        with self._receiving():
            return background.run_blocking(self._client.poll(timeout_s, max_records))

    def poll_partitions(self, timeout_s: float = 1.0, max_records: int = 500) -> list[PartitionRecords]:
        """Do the same as `poll`, but group the records by partition, which takes less processor time."""
        with self._receiving():
            return background.run_blocking(self._client.poll_partitions(timeout_s, max_records))

    def __iter__(self) -> Iterator[ConsumerRecord]:
        """Yield records without end. A record counts as processed when the next one is requested, or when `break` or
        `return` leaves the loop.
        """
        return self._client.last_poll.watch_loop(self._all_records())

    def until_end(self) -> Iterator[ConsumerRecord]:
        """Yield records, and stop at the current end; see `ottla.Consumer.until_end`."""
        return self._client.last_poll.watch_loop(self._all_records(until_end=True))

    def _all_records(self, *, until_end: bool = False) -> Iterator[ConsumerRecord]:
        ends = background.run_blocking(EndOffsets.of(self._client)) if until_end else None
        with self._receiving():
            while (records := background.run_blocking(self._client.poll_for_loop(ends))) is not None:
                yield from records

    @contextmanager
    def _receiving(self) -> Iterator[None]:
        """Lose no records if Ctrl-C or a signal handler raises after they were taken, before the program has them."""
        try:
            yield
        except GeneratorExit, ClientError:
            raise
        except BaseException:
            background.call(self._client.rewind_last_poll)
            raise

    def close(self, *, commit: bool = True) -> None:
        """Leave the group, and close. It commits the same records as `ottla.Consumer.stop`.

        Args:
            commit: Whether to commit the positions after the processed records, unless auto commit is disabled.
        """
        self._note_leaving()
        background.run_blocking(self._client.stop(commit=commit))
