"""Encodes records for consumers without an SDK."""

from ottla.cluster.listeners.grpc import plain_records
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.v1 import messaging_pb2 as pb


def put(message: pb.ReceivedRecord, delivery: DeliveredRecord, *, text: bool) -> None:
    """Write a record into a response, with the fields for acknowledging it. text: as for `plain_records.put`."""
    message.topic = delivery.source.topic
    message.partition = delivery.source.partition
    message.ack_id = delivery.ack_id
    message.delivery = delivery.attempt
    plain_records.put(message.record, delivery.record, text=text)
