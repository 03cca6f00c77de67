"""Invariants of the metadata quorum."""

from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.raft.messages import Entry


class RaftInvariants:
    """Checks three properties of the Raft paper's figure 3 in the metadata quorum, and the images that result."""

    def __init__(self) -> None:
        self._leaders: dict[int, int] = {}
        self._committed: dict[int, Entry] = {}
        self._checked_to: dict[Broker, int] = {}
        self._images: dict[int, MetadataImage] = {}
        self._checked_image: dict[Broker, MetadataImage] = {}
        # The highest committed index, and a term in which it was already committed.
        self._highest = self._highest_term = 0

    def check_node(self, broker: Broker) -> None:
        """Compare a node with everything seen so far. Raises AssertionError."""
        node, raft = broker.node_id, broker.driver.node
        if raft.leader_id == node:
            first_leader = self._leaders.setdefault(raft.term, node)
            assert first_leader == node, f"nodes {first_leader} and {node} both led term {raft.term} (Election Safety)"
            assert raft.term <= self._highest_term or raft.last_index >= self._highest, (
                f"node {node} leads term {raft.term} without the committed entry {self._highest} (Leader Completeness)"
            )
        for index in range(max(raft.first_index, self._checked_to.get(broker, 0)), raft.commit_index + 1):
            entry = raft.entry_at(index)
            assert self._committed.setdefault(index, entry) == entry, (
                f"node {node} has committed another entry at index {index} (State Machine Safety)"
            )
        self._checked_to[broker] = raft.commit_index + 1
        if raft.commit_index > self._highest:
            self._highest, self._highest_term = raft.commit_index, raft.term
        if self._checked_image.get(broker) is not broker.image:
            image = self._checked_image[broker] = broker.image
            assert self._images.setdefault(image.offset, image) == image, (
                f"node {node} has other metadata at offset {image.offset} than an earlier node or process (R10)"
            )
