"""`TestApp`, which tests an app without nodes and without waiting."""

from collections.abc import Coroutine, Iterable
from typing import Any, Self

from ottla.app.app import App
from ottla.client.records import ConsumerRecord
from ottla.common.durations import Duration
from ottla.testing.memory_cluster import MemoryCluster
from ottla.testing.running_apps import running_apps

__tracebackhide__ = True
"""Tells pytest to show the failing line of the test, not this module."""


class _OpenApp:
    """The base of blocking and async tests."""

    def __init__(self, app: App, cluster: MemoryCluster | None = None) -> None:
        """The cluster is None before the app is started."""
        self._app = app
        self._apps = running_apps()
        self._cluster = cluster or MemoryCluster()

    def read(self, topic: str, count: int | None = None) -> list[ConsumerRecord]:
        """Return the records of a topic, in order within each partition.

        Args:
            topic: The name of the topic.
            count: Return only this many of the first records.
        """
        records = [
            ConsumerRecord(topic, number, *record, self._cluster.ids[topic])
            for number, partition in enumerate(self._cluster.topics.get(topic, []))
            for record in partition.records
        ]
        return records[:count]


class TestApp(_OpenApp):
    """Runs an app's handlers on an in-memory cluster with simulated time.

    ```python
    with TestApp(app) as test:
        test.send("orders", [("ann", {"number": 1})])
        test.settle()
        assert not test.read("billing.dead-letters")
    ```

    Retries and dead letters work as on real nodes, which the fixture `ottla_cluster` provides. While a `TestApp` is
    open, all producers and outboxes of the process send to its cluster. Several that are open at the same time share
    it.

    In a coroutine, `async with TestApp(app) as test:` provides an `AsyncTestApp`, which does not block its event loop.

    Args:
        app: The app to test.
        cluster: Internal; leave it out.
    """

    __test__ = False

    def __enter__(self) -> Self:
        """Start the app. Raises an error if it cannot start."""
        self._cluster = self.run(self._apps.start(self._app))
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the app. Raises the error that stopped it, if any."""
        self.run(self._apps.stop(self._app))

    async def __aenter__(self) -> AsyncTestApp:
        """Start the app. Raises an error if it cannot start."""
        cluster = await self._apps.thread.run_beside(self._apps.start(self._app))
        return AsyncTestApp(self._app, cluster)

    async def __aexit__(self, *_: object) -> None:
        """Stop the app. Raises the error that stopped it, if any."""
        await self._apps.thread.run_beside(self._apps.stop(self._app))

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the event loop of the app and return its result.

        Args:
            work: The coroutine, such as a query through the app's asynchronous engine.
        """
        return self._apps.thread.run(work)

    def topic(self, name: str, *, partitions: int = 1) -> str:
        """Give a topic several partitions, before it has records.

        Args:
            name: The name of the topic.
            partitions: The number of partitions.

        Returns:
            The name.
        """
        return self.run(self._apps.topic(name, partitions))

    def send(self, topic: str, values: Iterable[Any]) -> None:
        """Send records to a topic.

        Args:
            topic: The name of the topic.
            values: One value for each record, or a pair of a key and a value. Values other than bytes and text are sent
                as JSON.
        """
        self.run(self._apps.send(topic, values))

    def settle(self, limit: Duration = "48h") -> None:
        """Run the app until nothing is left to do, and all its records are sent.

        Retries run at their simulated time, without waiting. Scheduled functions only run if they are due by then;
        `advance` runs them. If an error has stopped the app, this raises it.

        Args:
            limit: The maximum simulated time.

        Raises:
            TimedOutError: Records are still being retried after `limit`.
        """
        self.run(self._apps.settle(limit))

    def advance(self, duration: Duration) -> None:
        """Advance the simulated time, and run what is due.

        Args:
            duration: Seconds, a timedelta, or text such as "10m".
        """
        self.run(self._apps.advance(duration))

    def redrive(self, **wanted: Any) -> int:
        """Redrive the dead letters that wait.

        Args:
            **wanted: Filters of `OpenDeadLetters.find`; without any, all are redriven.

        Returns:
            The number of redriven dead letters.
        """
        return self.run(self._apps.redrive(self._app, wanted))


class AsyncTestApp(_OpenApp):
    """`TestApp` with methods for coroutines, of asyncio or trio. The app has an event loop of its own."""

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the event loop of the app and return its result.

        Args:
            work: The coroutine, such as a query through the app's asynchronous engine.
        """
        return await self._apps.thread.run_beside(work)

    async def topic(self, name: str, *, partitions: int = 1) -> str:
        """Give a topic several partitions, before it has records.

        Args:
            name: The name of the topic.
            partitions: The number of partitions.

        Returns:
            The name.
        """
        return await self.run(self._apps.topic(name, partitions))

    async def send(self, topic: str, values: Iterable[Any]) -> None:
        """Send records to a topic.

        Args:
            topic: The name of the topic.
            values: One value for each record, or a pair of a key and a value. Values other than bytes and text are sent
                as JSON.
        """
        await self.run(self._apps.send(topic, values))

    async def settle(self, limit: Duration = "48h") -> None:
        """Run the app until nothing is left to do, and all its records are sent.

        Retries run at their simulated time, without waiting. Scheduled functions only run if they are due by then;
        `advance` runs them. If an error has stopped the app, this raises it.

        Args:
            limit: The maximum simulated time.

        Raises:
            TimedOutError: Records are still being retried after `limit`.
        """
        await self.run(self._apps.settle(limit))

    async def advance(self, duration: Duration) -> None:
        """Advance the simulated time, and run what is due.

        Args:
            duration: Seconds, a timedelta, or text such as "10m".
        """
        await self.run(self._apps.advance(duration))

    async def redrive(self, **wanted: Any) -> int:
        """Redrive the dead letters that wait.

        Args:
            **wanted: Filters of `OpenDeadLetters.find`; without any, all are redriven.

        Returns:
            The number of redriven dead letters.
        """
        return await self.run(self._apps.redrive(self._app, wanted))
