"""Decides from the nodes' counts whether a service has written its results with acks below all."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import pairwise

from ottla.chaos.history import AcksCounted, History
from ottla.common.wording import counted, listed

POSSIBLE_CAUSE = (
    "acks=0 or acks=1 in the service's producer lets a leader that fails lose results. Some clients have that by "
    "default: set acks=all."
)


class ServiceAcks:
    """What a history shows about the acks of a service. Every writer to its topics of results counts as the service."""

    def __init__(self, history: History, results_topic: str) -> None:
        """`results_topic` is empty if a command lists the results."""
        self._readings = history.of_type(AcksCounted)
        counts = defaultdict[tuple[str, int], list[int]](list)
        for reading in self._readings:
            if reading.count is not None:
                counts[reading.topic, reading.node].append(reading.count)
        self._writes = Counter[str]()
        for (topic, _), of_node in counts.items():
            # A count that has fallen began again at 0, with a restart of its node.
            self._writes[topic] += sum(new - old if new >= old else new for old, new in pairwise(of_node))
        self._is_known = all(len(counts[results_topic, node]) > 1 for node in history.run.nodes)

    def finding(self) -> str:
        """Return sentences about the writes with acks below all, or "" if the nodes have counted none."""
        writes = [f"{counted(count, 'write')} to `{topic}`" for topic, count in self._writes.items() if count]
        if not writes:
            return ""
        return (
            f"acks=0 or acks=1 was used for at least {listed(writes)}, and a leader that fails can lose such records. "
            "Set acks=all in the service's producer."
        )

    def among_causes(self, causes: tuple[str, ...], *, is_at_node_fault: bool) -> tuple[str, ...]:
        """Return the causes of a loss, with acks in its place. It is left out if the counts exclude it."""
        if finding := self.finding():
            return finding, *causes
        if self._is_known:
            return causes
        return (POSSIBLE_CAUSE, *causes) if is_at_node_fault else (*causes, POSSIBLE_CAUSE)

    def warnings(self) -> Iterator[str]:
        """Say if the test has asked for the counts in vain."""
        if not self._is_known:
            for reading in [reading for reading in self._readings if reading.count is None][:1]:
                reason = reading.error or f"node {reading.node} does not count writes by their acks"
                yield f"The service's acks were not checked ({reason}). Make sure that its producer has acks=all."
