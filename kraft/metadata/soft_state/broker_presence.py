"""Tracks since when each broker has been unfenced: soft state of the controller, from what this process has seen.

Leadership returns only to brokers that have been back for a while. If a leadership moves away and back before
librdkafka has processed the first move, librdkafka stays with the wrong broker until the next move.
"""

from ottla.kraft.metadata.image import MetadataImage


class BrokerPresence:
    """Tracks the brokers' presence. Times are monotonic milliseconds and are passed in."""

    def __init__(self) -> None:
        self._since_ms: dict[int, int] = {}  # Its keys are the unfenced brokers of the last noted image.
        self._damaged: set[int] = set()

    def note_damage(self, node_id: int) -> None:
        """Keep leadership from returning to a broker that cannot read a log, until it is repaired or has been away."""
        self._damaged.add(node_id)

    def note_intact(self, node_id: int) -> None:
        """Let leadership return to a broker that has no damage."""
        self._damaged.discard(node_id)

    def note(self, old: MetadataImage, new: MetadataImage, now_ms: int) -> None:
        """Update the presence of brokers after a change of the image."""
        if old.brokers is new.brokers:
            return
        present = {broker.node_id for broker in new.brokers.values() if not broker.fenced}
        for node_id in self._since_ms.keys() - present:
            del self._since_ms[node_id]
        self._damaged &= present
        for node_id in present:
            self._since_ms.setdefault(node_id, now_ms)

    def settled(self, now_ms: int, for_ms: int) -> tuple[int, ...]:
        """Return the brokers that have been present for at least this long and are not damaged, by id."""
        present = {node for node, since_ms in self._since_ms.items() if now_ms - since_ms >= for_ms}
        return tuple(sorted(present - self._damaged))
