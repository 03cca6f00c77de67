"""Encodes and counts records for consumers without an SDK."""

from collections.abc import Iterable

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.listeners.grpc.handlers import plain_records
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.retries.core.dead_letter_records import parse_reason
from ottla.v1 import messaging_pb2 as pb


def put(message: pb.ReceivedRecord, delivery: DeliveredRecord, last_failure: str, *, text: bool) -> None:
    """Write a record into a response as `plain_records.put` does, with the fields for acknowledging it."""
    message.topic = delivery.source.topic
    message.partition = delivery.source.partition
    message.ack_id = delivery.ack_id
    message.delivery = delivery.attempt
    if last_failure:
        reason = parse_reason(last_failure)
        message.last_failure.name, message.last_failure.message = reason.exception, reason.message
    plain_records.put(message.record, delivery.record, text=text)


def count_delivered(records: Iterable[pb.ReceivedRecord], traffic: TrafficCounters) -> None:
    """Add the records of a response to the traffic of their topics.

    The reads behind them are not counted: a node reads ahead, and it may read from another node.
    """
    for received in records:
        counters = traffic.served(received.topic)
        counters.records_out += 1
        counters.bytes_out += received.record.ByteSize()
