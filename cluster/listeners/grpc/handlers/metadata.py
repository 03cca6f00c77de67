"""Translates the metadata image to ottla.v1 messages, with the addresses that one listener advertises."""

from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.listeners.grpc.errors import to_proto
from ottla.cluster.listeners.http_addresses import http_address
from ottla.cluster.listeners.kafka.addresses import kafka_listener
from ottla.common.commands import command_line
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration, TopicImage
from ottla.kraft.metadata.records import BrokerEndpoint, ResourceType
from ottla.kraft.metadata.records import ConfigResource as Resource
from ottla.v1 import admin_pb2 as pb

NO_ENDPOINT = BrokerEndpoint("", 0)


def broker_address(image: MetadataImage, node_id: int, listener: str) -> BrokerEndpoint:
    """Return a broker's address for clients of `listener`: its listener of that name, or any other gRPC listener."""
    broker = image.brokers.get(node_id)
    if broker is None:
        return NO_ENDPOINT
    if listener in broker.listeners:
        return broker.listeners[listener]
    listeners = [broker.listeners[name] for name in sorted(broker.listeners) if name.startswith("GRPC")]
    return listeners[0] if listeners else NO_ENDPOINT


def brokers(image: MetadataImage, listener: str, advertised_metadata: AdvertisedMetadata) -> list[pb.Broker]:
    """Return all registered brokers, with their wrong clocks, full disks and other faults."""
    messages = []
    for broker in sorted(image.brokers.values(), key=lambda registration: registration.node_id):
        host, port = broker_address(image, broker.node_id, listener)
        messages.append(
            pb.Broker(
                node_id=broker.node_id,
                host=host,
                port=port,
                rack=broker.rack,
                broker_host=broker.host,
                version=broker.version,
                max_metadata_level=broker.max_metadata_level,
                fenced=broker.fenced,
                in_controlled_shutdown=broker.in_controlled_shutdown,
                broker_epoch=broker.broker_epoch,
                clock_off_ms=advertised_metadata.clocks_off_ms.get(broker.node_id, 0),
                disk_full=broker.node_id in advertised_metadata.full,
                degradations=[
                    pb.Degradation(reason=fault.reason.value, peer_id=fault.peer_id, description=fault.description)
                    for fault in advertised_metadata.degradations
                    if fault.node_id == broker.node_id
                ],
                kafka_address=kafka_address(image, broker.node_id, listener),
                http_address=http_address(broker.listeners, "HTTP" + listener.removeprefix("GRPC")),
            )
        )
    return messages


def kafka_address(image: MetadataImage, node_id: int, listener: str) -> str:
    """Return the address of a broker's Kafka listener for clients of a gRPC listener; "" without one."""
    endpoint = kafka_listener(image, node_id, "KAFKA" + listener.removeprefix("GRPC"))
    return "" if endpoint is None else f"{endpoint.host}:{endpoint.port}"


def topic_or_error(image: MetadataImage, name: str, *, certain: bool) -> pb.Topic:
    """Return a topic. An unknown one has an error, which says that it does not exist only if that is `certain`: the
    controller does not know it either.
    """
    topic = image.topics_by_name.get(name)
    if topic is not None:
        return _topic(image, topic)
    error = (
        UnknownTopicError(
            f"there is no topic {name!r}: create it with `{command_line('ottla topics create {}', name)}`"
            ", or check `ottla topics list`"
        )
        if certain
        else UnknownTopicOrPartitionError(f"this node does not know the topic {name!r}, and no controller is available")
    )
    return pb.Topic(name=name, error=to_proto(error))


def _topic(image: MetadataImage, topic: TopicImage) -> pb.Topic:
    return pb.Topic(
        name=topic.name,
        topic_id=str(topic.topic_id),
        partitions=[partition(number, topic.partitions[number]) for number in sorted(topic.partitions)],
        configs=dict(image.config(Resource(ResourceType.TOPIC, topic.name))),
        internal=topic.name.startswith("__"),
    )


def partition(number: int, registration: PartitionRegistration) -> pb.Partition:
    """Return a partition's state."""
    return pb.Partition(
        partition=number,
        leader_id=registration.leader,
        leader_epoch=registration.leader_epoch,
        replicas=registration.replicas,
        isr=registration.isr,
        elr=registration.elr,
        adding_replicas=registration.adding,
        removing_replicas=registration.removing,
        partition_epoch=registration.partition_epoch,
    )
