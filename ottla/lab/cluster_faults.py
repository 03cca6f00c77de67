"""The methods of `Cluster` that inject faults."""

from collections.abc import Iterable

from ottla.errors import ErrorCode, OttlaError
from ottla.lab.active_fault import ActiveFault, F
from ottla.lab.faults import Cut, FullDisk, Intercept, Isolate, Kill, Pause, PowerCut, Slow
from ottla.lab.interception import Interception, Reply
from ottla.lab.loop_thread import LoopThread
from ottla.lab.nodes import Nodes

__tracebackhide__ = True
"""Makes pytest report the line of the test instead of a line in this module."""


class ClusterFaults:
    """Checks the arguments of a fault, and injects it."""

    _thread: LoopThread
    _nodes: Nodes

    def kill(self, *nodes: int) -> ActiveFault[Kill]:
        """Kill nodes at once. They start again at the end of the block.

        Args:
            *nodes: The ids of the nodes.
        """
        victims = self._require_nodes(nodes)
        named = ", ".join(map(str, victims))
        return self._inject_fault(Kill(self._nodes, *victims), f"node {named} is killed")

    def pause(self, node: int) -> ActiveFault[Pause]:
        """Freeze a node but keep its connections open, as a long garbage collection or a frozen machine does.

        Args:
            node: The id of the node.
        """
        (victim,) = self._require_nodes([node])
        return self._inject_fault(Pause(self._nodes, victim), f"node {victim} is paused")

    def isolate(self, node: int) -> ActiveFault[Isolate]:
        """Cut a node off from all other nodes. Clients can still reach it.

        Args:
            node: The id of the node.
        """
        (victim,) = self._require_nodes([node])
        return self._inject_fault(Isolate(self._nodes, victim), f"node {victim} is cut off")

    def cut(self, one: int, other: int) -> ActiveFault[Cut]:
        """Cut the connection between two nodes.

        Args:
            one: The id of the first node.
            other: The id of the second node.
        """
        if len(self._require_nodes([one, other])) < 2:
            raise OttlaError(f"node {one} cannot be cut from itself; name two nodes")
        return self._inject_fault(Cut(self._nodes, one, other), f"the link between nodes {one} and {other} is cut")

    def slow(self, node: int, delay_ms: float) -> ActiveFault[Slow]:
        """Delay all traffic between a node and the other nodes.

        Args:
            node: The id of the node.
            delay_ms: The added delay, in milliseconds.
        """
        (victim,) = self._require_nodes([node])
        if delay_ms < 0:
            raise OttlaError(f"delay_ms={delay_ms:g} is not a delay; it cannot be less than 0")
        fault = Slow(self._nodes, victim, delay_ms / 1000)
        return self._inject_fault(fault, f"the traffic of node {victim} is delayed by {delay_ms:g} ms")

    def full_disk(self, node: int) -> ActiveFault[FullDisk]:
        """Fill the disk of a node, so that it cannot store more records.

        Args:
            node: The id of the node.
        """
        (victim,) = self._require_nodes([node])
        return self._inject_fault(FullDisk(self._nodes, victim), f"the disk of node {victim} is full")

    def power_cut(self) -> ActiveFault[PowerCut]:
        """Cut the power of all machines. Data that was not yet synced to disk is lost."""
        return self._inject_fault(PowerCut(self._nodes), "the power is cut")

    def intercept(
        self,
        api: str,
        *,
        error: ErrorCode | str | int | None = None,
        delay_ms: float | None = None,
        drop: bool = False,
        client_id: str | None = None,
        times: int | None = None,
    ) -> ActiveFault[Intercept]:
        """Give requests of Kafka clients another response. Clients of Ottla are not affected.

            with cluster.intercept("Produce", error="NOT_ENOUGH_REPLICAS", times=2) as hits:

        Pass exactly one of `error`, `delay_ms` and `drop`. A Fetch that is already waiting for records when the block
        begins may still get its normal response.

        Args:
            api: Kafka's name of the request.
            error: Refuse the request with this error instead of processing it.
            delay_ms: Process the request and delay the response. A delay longer than the client's timeout simulates a
                node that never responds.
            drop: Process the request and close the connection, as a node does that dies before it responds.
            client_id: Intercept only the requests of this client.
            times: Intercept at most so many requests.

        Returns:
            A fault whose block gets an object with the `count` of the intercepted requests.
        """
        interception = Interception(api, Reply.of(error, delay_ms, drop), client_id, times)
        return self._inject_fault(Intercept(self._nodes, interception), str(interception))

    def _inject_fault(self, fault: F, what: str) -> ActiveFault[F]:
        return ActiveFault(self._thread, self._nodes, fault, what)

    def _require_nodes(self, nodes: Iterable[int]) -> list[int]:
        requested = list(nodes)
        known = ", ".join(map(str, self._nodes.ids))
        if not requested:
            raise OttlaError(f"no node is named; there are {known}")
        for node in requested:
            if node not in self._nodes.ids:
                raise OttlaError(f"there is no node {node!r}; there are {known}")
        return list(dict.fromkeys(requested))
