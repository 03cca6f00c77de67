"""Decides how many nodes a host runs, and whether the cluster allows that number to change. Pure."""

from collections import Counter
from typing import NamedTuple

from ottla.cluster.errors import ConfigurationError
from ottla.common.node_ids import NODES_PER_HOST_MAX, host_node_ids
from ottla.common.wording import counted, named_nodes
from ottla.kraft.metadata.image import MetadataImage

AUTO_MAX = 8
"""With more nodes, the network is usually the limit."""
CORES_PER_NODE = 1.25
"""The threads of gRPC and of the disk work beside a node's event loop."""
MEMORY_PER_NODE = 256 << 20
COUNTS = {str(count): count for count in range(1, NODES_PER_HOST_MAX + 1)}


def fitting_count(cores: float, memory_bytes: int | None) -> int:
    """Return the number of nodes that `auto` chooses."""
    by_memory = AUTO_MAX if memory_bytes is None else memory_bytes // MEMORY_PER_NODE
    return max(1, min(int(cores / CORES_PER_NODE), by_memory, AUTO_MAX))


def chosen_count(option: str | None, stored: int | None, fitting: int) -> int:
    """Return the number of nodes for a value of `--nodes`. Raises ConfigurationError."""
    if option is None:
        return stored or 1
    if option == "auto":
        return stored or fitting
    if option not in COUNTS:
        raise ConfigurationError(f"--nodes is {option!r}; use auto or a number from 1 to {NODES_PER_HOST_MAX}")
    return COUNTS[option]


class Resize(NamedTuple):
    """The number of a host's nodes before this start, and from now on."""

    first_id: int
    host: str
    old_count: int
    new_count: int

    @property
    def removed(self) -> list[int]:
        """The ids of the nodes that no longer run."""
        return host_node_ids(self.first_id, self.old_count)[self.new_count :]

    def check(self, image: MetadataImage) -> None:
        """Raise ConfigurationError unless the cluster allows the change."""
        for node_id in host_node_ids(self.first_id, self.new_count)[self.old_count :]:
            self._check_added(image, node_id)
        replicas = Counter(node_id for _, _, partition in image.partitions() for node_id in partition.replicas)
        if count := sum(replicas[node_id] for node_id in self.removed):
            # One command for all, or replicas would move from one removed node to another.
            node_ids = " --move-off ".join(map(str, self.removed))
            raise ConfigurationError(
                f"--nodes {self.new_count} would remove {named_nodes(self.removed)} with {counted(count, 'replica')}. "
                f"Start with --nodes {self.old_count}, run `ottla topics reassign --move-off {node_ids} --wait`, and "
                f"then start with --nodes {self.new_count}"
            )

    def _check_added(self, image: MetadataImage, node_id: int) -> None:
        broker = image.broker(node_id)
        if broker is not None and broker.host != self.host:
            raise ConfigurationError(
                f"--nodes {self.new_count} would add node {node_id} to the host {self.host}, but a node of another "
                f"host has that id. Remove that node from the cluster, or start with --nodes {self.old_count}"
            )
