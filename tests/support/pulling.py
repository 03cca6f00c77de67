"""Publishes and pulls over gRPC."""

from collections.abc import Iterable, Sequence
from typing import Any

from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.support.timeouts import LIMIT_S


def publish(listener: Any, topic: str, keys: Iterable[str]) -> None:
    """Publish a record for each key, with its index as the value."""
    records = [log_pb2.Record(key_text=key, value_text=str(place)) for place, key in enumerate(keys)]
    listener.Publish(pb.PublishRequest(topic=topic, records=records))


def pull(listener: Any, group: str, *topics: str, **wanted: Any) -> Sequence[pb.ReceivedRecord]:
    """Make one Pull call and return its records."""
    request = pb.PullRequest(group=group, topics=topics, text=True, **wanted)
    return listener.Pull(request, timeout=LIMIT_S).records


def texts(records: Iterable[pb.ReceivedRecord]) -> list[str]:
    """Return the records' values."""
    return [each.record.value_text for each in records]
