"""Reports topics that do not exist."""

import logging
from collections.abc import Iterable

from ottla.app.ports import ClusterPort
from ottla.client.errors import BrokerError
from ottla.errors import ErrorCode

log = logging.getLogger("ottla")


async def report_missing_topics(group: str, topics: Iterable[str], cluster: ClusterPort) -> None:
    """Log the topics that do not exist. The group gets their partitions as soon as somebody creates them."""
    for topic in topics:
        try:
            await cluster.topic_id(topic)
        except BrokerError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            log.warning(
                "group %s waits for topic %s, which does not exist. `ottla topics create %s` creates it",
                *(group, topic, topic),
            )
