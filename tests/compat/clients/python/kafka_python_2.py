"""Tests kafka-python 2.0, whose API differs from that of version 3: `python -m ...python.kafka_python_2 BOOTSTRAP`."""

from collections.abc import Callable
from functools import partial

from kafka.admin import ConfigResource, NewTopic

from tests.compat.clients.python import kafka_python
from tests.compat.clients.python.checks import CODECS, THINGS, records, run, same
from tests.compat.clients.python.kafka_python import wait

MISSING = ("idempotent producer", "transactions", "commit: sync, async, given", "list offsets", "delete records")
"""Checks that need an API of later versions."""


class Program(kafka_python.Program):
    """The checks of kafka-python 3, with the admin client of version 2."""

    def things(self) -> dict[str, Callable[[], None]]:
        checks: dict[str, Callable[[], None]] = {
            f"produce and consume: {codec}": partial(self.codec, codec) for codec in CODECS
        }
        return checks | {name: getattr(self, method) for name, method in THINGS.items() if name not in MISSING}

    def topic(self, name: str, partitions: int = 1) -> str:
        topic = f"{self.run}-{name}"
        self.admin.create_topics([NewTopic(topic, partitions, 3)])
        return topic

    def configs(self) -> None:
        topic = self.topic("configs")
        self.admin.alter_configs([ConfigResource("TOPIC", topic, {"retention.ms": "3600000"})])

        def settings() -> dict[str, str]:
            (response,) = self.admin.describe_configs([ConfigResource("TOPIC", topic)])
            return {name: value for name, value, *_ in response.resources[0][4]}

        wait("the change is seen", lambda: settings().get("retention.ms") == "3600000")

    def groups(self) -> None:
        topic, group = self.topic("groups"), f"{self.run}-groups"
        self.send(topic, records(10))
        consumer = self.consumer(group)
        self.subscribe(consumer, topic)
        self.read(consumer, 10)
        consumer.commit()
        same((group, "consumer") in self.admin.list_consumer_groups(), True, "listed")
        (described,) = self.admin.describe_consumer_groups([group])
        same((described.state, len(described.members)), ("Stable", 1))
        consumer.close()
        same([commit.offset for commit in self.admin.list_consumer_group_offsets(group).values()], [10])
        self.admin.delete_consumer_groups([group])
        same((group, "consumer") in self.admin.list_consumer_groups(), False, "listed after")


if __name__ == "__main__":
    run(Program)
