"""Chooses the client library for each kind of client in a scenario."""

from ottla.chaos.clients.messaging import (
    CALL_TIMEOUT_S,
    SILENCE_S,
    PublishWorkloadProducer,
    PullWorkloadConsumer,
    StreamWorkloadConsumer,
)
from ottla.chaos.clients.ports import ClientSetup, MemberPositions, WorkloadConsumer, WorkloadProducer
from ottla.chaos.clients.reading import ReadWorkloadConsumer
from ottla.chaos.clients.sdk import SdkWorkloadConsumer, SdkWorkloadProducer
from ottla.chaos.clients.simulated_kafka.consumer import SimKafkaConsumer
from ottla.chaos.clients.simulated_kafka.producer import SimKafkaProducer
from ottla.chaos.targets.ports import ChaosTarget

GRPC_TIMEOUTS_S = {"publish": CALL_TIMEOUT_S, "pull": CALL_TIMEOUT_S, "consume": SILENCE_S, "read": SILENCE_S}
LIBRDKAFKA_TIMEOUT_MS = 60_000


def available_kind(kind: str, target: ChaosTarget) -> str:
    """Return the kind itself, or the most similar one if the cluster lacks its protocol."""
    if target.grpc or kind.startswith("kafka"):
        return kind
    return kind.replace("grpc", "kafka") if kind.startswith("grpc") else "kafka"


def own_timeout_s(kind: str, settings: dict[str, str]) -> float:
    """Return how long a client waits for a silent node, or 0 if it has no fixed time."""
    # The simulator's Kafka clients have no settings.
    if kind.startswith("kafka") and settings:
        return float(settings.get("socket.timeout.ms", LIBRDKAFKA_TIMEOUT_MS)) / 1000
    return GRPC_TIMEOUTS_S.get(kind, 0)


def new_producer(setup: ClientSetup) -> WorkloadProducer:
    """Create a producer."""
    if setup.kind.startswith("kafka"):
        if setup.sockets is not None:
            return SimKafkaProducer(setup)
        # A simulation does not need the extra `ottla[chaos]`.
        from ottla.chaos.clients.kafka import KafkaWorkloadProducer

        return KafkaWorkloadProducer(setup)
    return PublishWorkloadProducer(setup) if setup.kind == "publish" else SdkWorkloadProducer(setup)


def new_consumer(setup: ClientSetup, positions: MemberPositions) -> WorkloadConsumer:
    """Create a consumer."""
    if setup.kind.startswith("kafka"):
        if setup.sockets is not None:
            return SimKafkaConsumer(setup, positions)
        from ottla.chaos.clients.kafka import KafkaWorkloadConsumer

        return KafkaWorkloadConsumer(setup, positions)
    if setup.kind == "grpc":
        return SdkWorkloadConsumer(setup, positions)
    if setup.kind == "read":
        return ReadWorkloadConsumer(setup, positions)
    return PullWorkloadConsumer(setup) if setup.kind == "pull" else StreamWorkloadConsumer(setup)
