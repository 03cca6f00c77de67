"""Errors of partitions, with the leader's address."""

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.listeners.grpc.errors import to_proto
from ottla.cluster.listeners.grpc.handlers.metadata import broker_address
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.v1 import common_pb2 as pb


class PartitionErrors:
    """Translates errors for the clients of one listener, and adds the leader's address if the node does not lead the
    partition.
    """

    def __init__(self, metadata: Metadata, listener: str) -> None:
        self._metadata = metadata
        self._listener = listener

    def to_proto(self, error: OttlaError) -> pb.Error:
        """Return the error for the client."""
        if not isinstance(error, NotLeaderOrFollowerError) or error.leader_id < 0:
            return to_proto(error)
        host, port = broker_address(self._metadata.image, error.leader_id, self._listener)
        return to_proto(
            error, pb.LeaderHint(leader_id=error.leader_id, leader_epoch=error.leader_epoch, host=host, port=port)
        )
