"""One measurement: its cluster, its records and its clock."""

import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple

from ottla import ClientConfig, sync
from ottla.local.cluster import LocalCluster

PARTITIONS = 6
LIBRDKAFKA_QUEUE = "queued.min.messages", "1000000"
"""With the default of 100,000, librdkafka stops fetching for a second whenever the program is that far behind."""


@dataclass
class Trial:
    """What a case works with. The case sets up its client, and then handles `count` records within `timed`."""

    cluster: LocalCluster
    value: bytes
    count: int
    filled: str
    """A topic with at least `count` records, each with its own key."""
    elapsed_s: float = 0.0
    client_s: float = 0.0

    @property
    def access(self) -> ClientConfig | str:
        """The first argument of the SDK's clients."""
        return self.cluster.admin_access()

    @property
    def kafka(self) -> str:
        """The addresses for Kafka's clients."""
        return ",".join(node.kafka for node in self.cluster.nodes)

    def new_keys(self) -> list[bytes]:
        """Return a key for each record."""
        return [b"key-%d" % number for number in range(self.count)]

    def new_topic(self, **configs: str) -> str:
        """Return an empty topic."""
        with sync.Admin(self.access) as admin:
            return admin.create_topic(new_name(), partitions=PARTITIONS, configs=configs).name

    @contextmanager
    def timed(self) -> Iterator[None]:
        """Measure the block."""
        began_s, used_s = time.perf_counter(), time.process_time()
        yield
        self.elapsed_s, self.client_s = time.perf_counter() - began_s, time.process_time() - used_s


class Case(NamedTuple):
    """An operation through one interface. `run` may be a coroutine function."""

    operation: str
    interface: str
    run: Callable[[Trial], Any]
    records: int
    """The number of small records."""
    is_secure: bool = False
    is_in_process: bool = True
    """Whether the client's processor time is that of the benchmark."""


def new_name() -> str:
    """Return an unused name for a topic, a group or a request."""
    return uuid.uuid4().hex
