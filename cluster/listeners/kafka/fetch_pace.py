"""Limits the fetch rate of librdkafka consumers.

librdkafka stops fetching for a whole second (`fetch.queue.backoff.ms`) when 64 MB wait in its queue. A broker at full
speed fills that queue before the program has processed it, and the consumer then idles most of the time. At a rate
slightly below its maximum, the consumer does not stop. Other clients fetch when they have room and are not limited.
"""

from collections.abc import Sequence

from ottla.cluster.listeners.kafka.request import ClientSoftware
from ottla.records.buffer import Buffer

# A response may be this late without delaying the next one.
CREDIT_S = 0.01


def is_librdkafka(software: ClientSoftware) -> bool:
    """Whether a client is librdkafka, according to ApiVersions (KIP-511).

    Wrappers send their own name, such as confluent-kafka-go, and some a version like 2.16.1-librdkafka-2.16.0.
    """
    return software.name.startswith("confluent-kafka") or "rdkafka" in f"{software.name} {software.version}"


class FetchPace:
    """Spaces a connection's fetches to `byte_rate` bytes per second, so that its client does not stop fetching."""

    def __init__(self, byte_rate: int) -> None:
        assert byte_rate > 0, byte_rate
        self._byte_rate = byte_rate

    def next_s(self, response: Sequence[Buffer], due_s: float, now_s: float) -> float:
        """Return when the connection's next Fetch is due, after a response at `now_s` that was due at `due_s`.

        Times are those of the event loop, in seconds.
        """
        return max(due_s, now_s - CREDIT_S) + sum(map(len, response)) / self._byte_rate
