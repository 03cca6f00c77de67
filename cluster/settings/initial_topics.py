"""Parses `KAFKA_CREATE_TOPICS`, the variable with which wurstmeister's image creates topics. Pure."""

import re

from ottla.cluster.errors import ConfigurationError
from ottla.kraft.metadata.errors import MetadataError
from ottla.kraft.metadata.requests import NewTopic
from ottla.kraft.metadata.topic_names import check_new_name

_COUNT = r"([1-9][0-9]{0,4})"
_TOPIC = re.compile(rf"([^:]*)(?::{_COUNT}(?::{_COUNT}(?::(compact|delete|compact,delete|delete,compact)?)?)?)?")


def parse_topics(text: str, separator: str) -> tuple[NewTopic, ...]:
    """Parse a list such as `orders:3:1,prices:1:1:compact`. Raises ConfigurationError.

    As in a shell's IFS, each character of `separator` separates topics.
    """
    topics = []
    for entry in filter(None, re.split(rf"[\s{re.escape(separator)}]", text.strip("\"' "))):
        match = _TOPIC.fullmatch(entry)
        if match is None:
            raise ConfigurationError(f"{entry!r} is not name:partitions:replicas, with an optional :compact")
        name, partitions, replicas, policy = match.groups()
        try:
            check_new_name(name)
        except MetadataError as error:
            raise ConfigurationError(str(error)) from None
        configs = {"cleanup.policy": policy} if policy else {}
        topics.append(
            NewTopic(
                name=name, partitions=int(partitions or -1), replication_factor=int(replicas or -1), configs=configs
            )
        )
    return tuple(topics)
