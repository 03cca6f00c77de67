"""Creates topics for the console tools. Kafka's tools create a topic by requesting it (`auto.create.topics.enable`);
the gRPC API does not.
"""

from typing import TYPE_CHECKING

from ottla.client.errors import BrokerError
from ottla.errors import ErrorCode

if TYPE_CHECKING:
    from ottla.client.admin import Admin

AUTO_CREATE = "auto.create.topics.enable"


async def create_if_missing(listeners: str, topic: str) -> None:
    """Create a missing topic if the brokers allow it. Raises BrokerError, NoBrokerError."""
    from ottla.client.admin import Admin
    from ottla.v1 import admin_pb2 as pb

    async with Admin(listeners) as admin:
        if await _exists(admin, topic):
            return
        cluster = await admin.configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER))
        if any(entry.name == AUTO_CREATE and entry.value == "true" for entry in cluster):
            try:
                await admin.create_topic(topic)
            except BrokerError as error:
                if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise


async def _exists(admin: "Admin", topic: str) -> bool:
    try:
        await admin.topics([topic])
    except BrokerError as error:
        if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise
        return False
    return True
