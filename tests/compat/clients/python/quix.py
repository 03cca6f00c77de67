"""Tests Quix Streams against any cluster, in its own environment: `python -m ...python.quix BOOTSTRAP`."""

import itertools
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient
from quixstreams import Application
from quixstreams.models import TopicConfig

from tests.compat.clients.python.checks import LIMIT_S, PARTITIONS, ask_to_kill_the_leader, run, same, unique

USERS = 10
COUNT = 500


def count(_value: Any, state: Any) -> dict[str, int]:
    seen = state.get("count", 0) + 1
    state.set("count", seen)
    return {"count": seen}


class Program:
    """The checks, one per method."""

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        self.run = unique("quix")

    def things(self) -> dict[str, Callable[[], None]]:
        return {
            "a pipeline from topic to topic": self.pipeline,
            "state: kept in a changelog, and recovered from it": self.state,
            "exactly-once": self.exactly_once,
        }

    def application(self, group: str, folder: str, **settings: Any) -> Application:
        return Application(
            self.bootstrap,
            consumer_group=f"{self.run}-{group}",
            auto_offset_reset="earliest",
            state_dir=folder,
            loglevel="ERROR",
            **{"commit_interval": 0.5, **settings},
        )

    def topic(self, app: Application, name: str) -> Any:
        return app.topic(f"{self.run}-{name}", config=TopicConfig(num_partitions=PARTITIONS, replication_factor=3))

    def fill(self, app: Application, topic: Any, numbers: range) -> None:
        with app.get_producer() as producer:
            for number in numbers:
                message = topic.serialize(key=f"user-{number % USERS}", value={"number": number})
                producer.produce(topic.name, message.value, message.key)

    def pipeline(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            app = self.application("pipeline", folder)
            source, sink = self.topic(app, "in"), self.topic(app, "out")
            self.fill(app, source, range(COUNT))
            doubled = app.dataframe(source).apply(lambda value: {"number": 2 * value["number"]})
            doubled.to_topic(sink)
            app.run(count=COUNT, timeout=LIMIT_S)
            again = self.application("reader", folder)
            again.dataframe(self.topic(again, "out"))
            found = again.run(count=COUNT, timeout=LIMIT_S)
        same(sorted(each["number"] for each in found), [2 * number for number in range(COUNT)])

    def state(self) -> None:
        def counted(name: str, numbers: range) -> list[int]:
            """Run with an empty state directory, so that earlier counts must come from the changelog topic."""
            with tempfile.TemporaryDirectory() as folder:
                app = self.application("state", str(Path(folder)))
                source = self.topic(app, name)
                self.fill(app, source, numbers)
                app.dataframe(source).apply(count, stateful=True)
                found = app.run(count=len(numbers), timeout=LIMIT_S)
                return sorted(each["count"] for each in found)

        each = COUNT // USERS
        same(counted("counts", range(COUNT)), sorted([*range(1, each + 1)] * USERS))
        expected = sorted([*range(each + 1, 2 * each + 1)] * USERS)
        same(counted("counts", range(COUNT, 2 * COUNT)), expected, "after the state was lost")
        admin = AdminClient({"bootstrap.servers": self.bootstrap})
        changelog = f"changelog__{self.run}-state--{self.run}-counts--default"
        same(changelog in admin.list_topics(timeout=LIMIT_S).topics, True, changelog)

    def exactly_once(self) -> None:
        """The first run fails inside its second transaction, and loses its state directory."""
        settings = {"processing_guarantee": "exactly-once", "commit_every": 100, "commit_interval": LIMIT_S}
        processed = itertools.count(1)

        def fail_once(_value: Any) -> None:
            if next(processed) == 150:
                # The aborted records must be in the log.
                app._producer.flush()
                raise InterruptedError

        for is_first in (True, False):
            with tempfile.TemporaryDirectory() as folder, suppress(InterruptedError):
                app = self.application("once", folder, **settings)
                source, sink = self.topic(app, "once-in"), self.topic(app, "once-out")
                self.fill(app, source, range(COUNT if is_first else 0))
                app.dataframe(source).apply(count, stateful=True).to_topic(sink).update(fail_once)
                app.run(count=COUNT - 100, timeout=LIMIT_S)
        with tempfile.TemporaryDirectory() as folder:
            reader = self.application("once-reader", folder)
            reader.dataframe(self.topic(reader, "once-out"))
            counts = [value["count"] for value in reader.run(count=COUNT, timeout=LIMIT_S)]
        same(sorted(counts), sorted([*range(1, COUNT // USERS + 1)] * USERS))

    def failover(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            app = self.application("failover", folder)
            topic = app.topic(f"{self.run}-failover", config=TopicConfig(num_partitions=1, replication_factor=3))
            with app.get_producer() as producer:
                for number in range(3000):
                    producer.produce(topic.name, f'{{"number": {number}}}'.encode(), b"key")
                    producer.poll(0.001)
                    if number == 1000:
                        ask_to_kill_the_leader(topic.name)
            app.dataframe(topic)
            found = app.run(count=3000, timeout=LIMIT_S)
        same([each["number"] for each in found], [*range(3000)])


if __name__ == "__main__":
    run(Program)
