"""The brokers' leases with the active controller: soft state that is not in the log and ends with the controller.

Times are monotonic milliseconds and are passed in. A broker that is silent for the duration of a session is fenced. A
suspect (the previous leader of the quorum) gets a shorter deadline.

Heartbeats are late when machines are busy. But every live node also answers the leader of the metadata log many times
per session, so a recent answer extends its lease, too. This is limited, because a broker may hang while its Raft node
still answers.
"""

from collections.abc import Collection, Iterable
from collections.abc import Set as AbstractSet
from typing import Protocol

from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.safe_stop import StopFacts

CONTACT_SESSIONS_MAX = 4
"""For this many sessions after a broker's last heartbeat, its Raft node's answers extend its lease."""


class Contacts(Protocol):
    """Tells when other nodes last answered this node, the leader of the quorum."""

    def contact_ms(self, node_id: int) -> int:
        """Return when a node last answered; -1 for never."""
        ...


class BrokerLeases:
    """Keeps each broker's lease deadline: soft state of the controller.

    A lease lasts `session_ms`, and that of a suspect `suspect_ms`. Brokers renew theirs every `heartbeat_ms`.
    """

    def __init__(self, session_ms: int, heartbeat_ms: int, contacts: Contacts, suspect_ms: int | None = None) -> None:
        suspect_ms = suspect_ms or heartbeat_ms
        assert 0 < heartbeat_ms <= suspect_ms <= session_ms, (heartbeat_ms, suspect_ms, session_ms)
        self._heartbeat_ms = heartbeat_ms
        self._session_ms = session_ms
        self._suspect_ms = suspect_ms
        self._contacts = contacts
        self._heard_ms: dict[int, int] = {}  # The last heartbeat, or the take-over. It has the keys of `_deadlines`.
        self._deadlines: dict[int, int] = {}  # When each lease ends. A broker has a lease exactly if it is a key here.
        self._offsets: dict[int, int] = {}  # The highest applied offset of those that have renewed their lease.
        self._stopping: dict[int, set[int]] = {}
        """The brokers that have asked to stop, each with those that have sent a heartbeat since."""

    def take_over(self, image: MetadataImage, now_ms: int, suspects: Iterable[int] = ()) -> None:
        """Start as a new controller: every unfenced broker gets a full lease, and suspects (the last controller) a
        short one.
        """
        self._offsets.clear()
        self._stopping.clear()
        self._deadlines = {
            node_id: now_ms + self._session_ms for node_id, broker in image.brokers.items() if not broker.fenced
        }
        self._heard_ms = dict.fromkeys(self._deadlines, now_ms)
        for node_id in suspects:
            self.suspect(node_id, now_ms)

    def touch(self, node_id: int, now_ms: int, metadata_offset: int = -1, *, stops: bool = False) -> None:
        """Renew a broker's lease after a valid heartbeat. Note its applied offset, and whether it asks to stop."""
        for heard in self._stopping.values():
            heard.add(node_id)
        if stops:
            self._stopping.setdefault(node_id, set())
        else:
            self._stopping.pop(node_id, None)
        self._deadlines[node_id] = now_ms + self._session_ms
        self._heard_ms[node_id] = now_ms
        self._offsets[node_id] = max(metadata_offset, self._offsets.get(node_id, -1))

    @property
    def unheard(self) -> AbstractSet[int]:
        """The brokers with a lease from the take-over, which have sent this controller no heartbeat yet."""
        return self._deadlines.keys() - self._offsets.keys()

    @property
    def heard(self) -> AbstractSet[int]:
        """The brokers, fenced or not, that have renewed their lease with this controller."""
        return self._offsets.keys()

    @property
    def stopping(self) -> Collection[int]:
        """The brokers with a lease that have asked to stop."""
        return self._stopping.keys() & self._deadlines.keys()

    def stop_facts(self, node_id: int) -> StopFacts:
        """Return what is known about a broker's request to stop. A fenced broker stays if it has a lease."""
        return StopFacts(self._deadlines.keys() - self._stopping.keys(), self._stopping.get(node_id, ()))

    def suspect(self, node_id: int, now_ms: int) -> None:
        """Shorten the lease of a broker that may be dead. This never extends a lease; brokers without one are not
        watched.
        """
        deadline = self._deadlines.get(node_id)
        if deadline is not None:
            self._deadlines[node_id] = min(deadline, now_ms + self._suspect_ms)

    def held_up(self, ms: int) -> None:
        """Extend all leases by the time for which the controller itself was held up, because it could receive no
        heartbeats.
        """
        for node_id in self._deadlines:
            self._deadlines[node_id] += ms
            self._heard_ms[node_id] += ms

    def forget(self, node_id: int) -> None:
        """Drop a broker's lease. It gets a new one with its next heartbeat."""
        self._deadlines.pop(node_id, None)
        self._heard_ms.pop(node_id, None)
        self._offsets.pop(node_id, None)

    def expired(self, now_ms: int) -> list[int]:
        """Return the brokers to fence now. Each is returned once; its lease is dropped until its next heartbeat."""
        late = [node_id for node_id, deadline in self._deadlines.items() if deadline <= now_ms]
        silent = []
        for node_id in late:
            extended_ms = self._extended_deadline_ms(node_id)
            if extended_ms > now_ms:
                self._deadlines[node_id] = extended_ms
            else:
                silent.append(node_id)
                self.forget(node_id)
        return silent

    def _extended_deadline_ms(self, node_id: int) -> int:
        contact_ms, heard_ms = self._contacts.contact_ms(node_id), self._heard_ms[node_id]
        if contact_ms <= heard_ms:
            return heard_ms
        latest_ms = heard_ms + CONTACT_SESSIONS_MAX * self._session_ms
        return min(contact_ms + self._session_ms - self._heartbeat_ms, latest_ms)

    def next_deadline(self) -> int | None:
        """Return when `expired` will next return something if there are no heartbeats; None for never."""
        return min(self._deadlines.values(), default=None)

    def lowest_offset(self, image: MetadataImage) -> int:
        """Return the metadata offset that every unfenced broker has applied, as reported to this controller."""
        return min(
            (self._offsets.get(node_id, -1) for node_id, broker in image.brokers.items() if not broker.fenced),
            default=image.offset,
        )
