"""Chooses the client library for each kind of processor."""

from ottla.chaos.transactions.ports import ProcessorSetup, TransactionalProducer
from ottla.chaos.transactions.publish import AtomicPublisher
from ottla.chaos.transactions.sdk import SdkTransactionalProducer
from ottla.chaos.transactions.simulated_kafka import SimTransactionalProducer


def new_transactional_producer(setup: ProcessorSetup) -> TransactionalProducer:
    """Create a producer."""
    if setup.client.kind == "publish":
        return AtomicPublisher(setup.client)
    if setup.client.kind == "grpc":
        return SdkTransactionalProducer(setup)
    if setup.client.sockets is not None:
        return SimTransactionalProducer(setup)
    # A simulation does not need the extra `ottla[chaos]`.
    from ottla.chaos.transactions.kafka import KafkaTransactionalProducer

    return KafkaTransactionalProducer(setup)
