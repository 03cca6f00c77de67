"""Decides which dead brokers to fence now: soft state of the controller. Pure.

A dead broker is normally fenced at once, so that another replica takes over. After an outage there may be nobody to
take over: the metadata lists brokers as alive that have restarted or are still off. If they were fenced one by one, the
last ones would be the only eligible replicas, even if they never return. So once a restart is known, nobody is fenced
until each broker has sent a heartbeat or is known to be dead. Then all dead ones are fenced together.
"""

from collections.abc import Collection, Iterable
from collections.abc import Set as AbstractSet
from enum import Enum

from ottla.kraft.metadata.image import BrokerRegistration, MetadataImage


class Cause(Enum):
    """Why a broker is fenced."""

    EXPIRED = "its lease expired"
    GONE = "its process is gone"
    RESTARTED = "it was restarted"


class BrokerDeaths:
    """Holds the brokers that are dead but may not be fenced yet."""

    def __init__(self) -> None:
        self._deaths: dict[int, tuple[int, Cause]] = {}
        """The broker epoch of the dead process and the cause, by node id."""
        self._knows_restart = False  # Whether a broker has restarted. It stays set until the next take-over.

    def take_over(self, *, has_restarted: bool) -> None:
        """Start as a new controller. `has_restarted`: the metadata still has an earlier process of this node."""
        self._deaths.clear()
        self._knows_restart = has_restarted

    def note_expired(self, image: MetadataImage, node_ids: Iterable[int]) -> None:
        """Record that the leases of these brokers have expired."""
        for node_id in node_ids:
            if broker := image.brokers.get(node_id):
                self._deaths[node_id] = broker.broker_epoch, Cause.EXPIRED

    def note_restart(self, previous: BrokerRegistration) -> None:
        """Record that a new process waits to register in the place of this one."""
        self._deaths[previous.node_id] = previous.broker_epoch, Cause.RESTARTED
        self._knows_restart = True

    def note_heartbeat(self, node_id: int) -> bool:
        """Record that a broker is alive, even if its lease had expired. Returns whether others wait to be fenced."""
        if (death := self._deaths.get(node_id)) and death[1] is Cause.EXPIRED:
            del self._deaths[node_id]
        return bool(self._deaths)

    def to_fence(self, image: MetadataImage, gone: Collection[int], unheard: AbstractSet[int]) -> dict[int, Cause]:
        """Return the unfenced brokers to fence now, in one log entry.

        Args:
            image: The pending image.
            gone: The nodes whose ports refuse connections.
            unheard: The brokers of which this controller does not know yet whether they are alive.
        """
        unfenced = {node_id: broker.broker_epoch for node_id, broker in image.brokers.items() if not broker.fenced}
        self._deaths = {node_id: death for node_id, death in self._deaths.items() if unfenced.get(node_id) == death[0]}
        causes = {node_id: cause for node_id, (_, cause) in self._deaths.items()}
        for node_id in sorted(unfenced.keys() & set(gone)):
            causes.setdefault(node_id, Cause.GONE)
        undecided = (unheard & unfenced.keys()) - causes.keys()
        return {} if self._knows_restart and undecided else causes
