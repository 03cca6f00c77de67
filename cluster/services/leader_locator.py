"""Finds the leader of a partition for requests between nodes."""

from typing import Protocol

from ottla.cluster.services.metadata_view import MetadataView
from ottla.kraft.metadata.errors import UnknownTopicError


class RequestForPartition(Protocol):
    """A request that names a partition."""

    @property
    def topic(self) -> str:
        """The topic's name."""
        ...

    @property
    def partition(self) -> int:
        """The partition's index."""
        ...


class PartitionLeaderLocator:
    """The leader of a request's partition as an `RpcTarget`."""

    def __init__(self, metadata_view: MetadataView) -> None:
        self._metadata_view = metadata_view

    async def find(self, request: RequestForPartition) -> int:
        """Return the leader in this node's metadata, or -1 if there is none. Raises UnknownTopicError."""
        registration = self._metadata_view.image.partition(request.topic, request.partition)
        if registration is None:
            raise UnknownTopicError(f"{request.topic}-{request.partition} no longer exists")
        return registration.leader

    def describe(self, request: RequestForPartition) -> str:
        """Name the target in a message."""
        return f"the leader of {request.topic}-{request.partition}"
