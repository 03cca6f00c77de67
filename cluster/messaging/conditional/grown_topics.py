"""Refuses conditional publishes that leave the partition to their keys, once the topic has gained partitions. Pure.

A key's records may then lie in two partitions, and a condition covers only one. Every node places such a request by the
topic's original number of partitions, so all attempts reach the same leader, whatever their nodes know of the growth.
That leader answers a repeat as usual, and refuses where it would otherwise append.
"""

from ottla.cluster.messaging.publishing.rounds import PublishNotConfirmedError
from ottla.common.commands import command_line
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage, TopicImage


def require_original_partitions(image: MetadataImage, topic: str, known_partitions: int) -> None:
    """Raise InvalidRequestError if a request must name its partition, and PublishNotConfirmedError if `image` is too
    old to tell.

    `known_partitions` is as in `ConditionalBatch`.
    """
    if not known_partitions:
        return
    found = image.topic(topic)
    if found is None or len(found.partitions) < known_partitions:
        raise PublishNotConfirmedError(f"the leader does not know all {known_partitions} partitions of {topic} yet")
    if found.original_partitions:
        # An uncommitted attempt from before the growth may be on a replica that becomes the leader.
        raise InvalidRequestError(
            f"{describe_growth(found)}. If this is a retry, an earlier attempt may have been stored"
        )


def describe_growth(topic: TopicImage) -> str:
    """Say why a key no longer tells its partition, and what to do."""
    return (
        f"{topic.name} has gained partitions ({topic.original_partitions} at first, now {len(topic.partitions)}), so a "
        "key's records may lie in two of them: "
        f"move to a new topic with `{command_line('ottla topics copy {} NEW --by-key', topic.name)}`"
        ", or let all readers and writers of the key name the partition that has its earlier records, which "
        f"`{command_line('ottla topics trace {} KEY', topic.name)}` shows"
    )
