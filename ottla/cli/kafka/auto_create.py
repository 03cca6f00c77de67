"""Creates topics for the console tools. Kafka's tools create a topic by requesting it (`auto.create.topics.enable`);
the gRPC API does not.
"""

from ottla.client.admin import Admin
from ottla.client.errors import suppress_codes
from ottla.errors import ErrorCode
from ottla.v1 import admin_pb2 as pb

AUTO_CREATE = "auto.create.topics.enable"


async def create_if_missing(listeners: str, topic: str) -> None:
    """Create a missing topic if the brokers allow it. Raises BrokerError, NoBrokerError."""
    async with Admin(listeners) as admin:
        with suppress_codes(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
            await admin.topics([topic])
            return
        cluster = await admin.configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER))
        if any(entry.name == AUTO_CREATE and entry.value == "true" for entry in cluster):
            with suppress_codes(ErrorCode.TOPIC_ALREADY_EXISTS):
                await admin.create_topic(topic)
