"""Tells which nodes run on the same machine, for the controller and for the commands that plan moves. Pure."""

from collections.abc import Collection, Iterable, Mapping

Host = str | int
"""The name of a host, or the id of a node without one, which counts as a host of its own."""


class Hosts:
    """The hosts of a cluster. `names` has the `broker.host` of each node, "" for none."""

    def __init__(self, names: Mapping[int, str]) -> None:
        self._names = names

    def of(self, node_id: int) -> Host:
        """Return the host of a node, which need not be registered."""
        return self._names.get(node_id) or node_id

    def count(self, node_ids: Iterable[int]) -> int:
        """Return on how many hosts these nodes run."""
        return len(set(map(self.of, node_ids)))

    def nodes_on_host_of(self, node_id: int) -> frozenset[int]:
        """Return a node and all others on its host."""
        return frozenset(other for other in (node_id, *self._names) if self.of(other) == self.of(node_id))

    def shares(self, node_id: int, replicas: Iterable[int]) -> bool:
        """Return whether another of these replicas is on the host of a node."""
        host = self._names.get(node_id)
        return bool(host) and any(other != node_id and self._names.get(other) == host for other in replicas)

    def surplus(self, replicas: Collection[int]) -> int:
        """Return how many of these replicas would have to move so that none shares a host."""
        return len(replicas) - self.count(replicas)


NO_HOSTS = Hosts({})
