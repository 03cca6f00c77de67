"""A lease in the database, with which only one of several processes does some work."""

from uuid import uuid4

from sqlalchemy import Connection, delete, select, update

from ottla.database.tables import add_new, leases

LASTS_S = 10.0
"""Another process takes over after this long without an update."""
BEAT_S = 2.0


class Lease:
    """The lease is held from the first `take` that returns True until LASTS_S after the last one.

    No clocks are compared: a waiting process measures with its own clock how long the row stays unchanged.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._owner = uuid4().hex
        self._seen = ("", -1)
        self._seen_s = 0.0

    def take(self, connection: Connection, now_s: float) -> bool:
        """Acquire or renew the lease. Returns whether it is held.

        Args:
            now_s: From a monotonic clock.
        """
        this_lease = leases.c.name == self._name
        row = connection.execute(select(leases.c.owner, leases.c.beat).where(this_lease)).first()
        if row is None:
            return add_new(connection, leases, name=self._name, owner=self._owner, beat=0)
        seen = (row.owner, row.beat)
        if row.owner != self._owner:
            if seen != self._seen:
                self._seen, self._seen_s = seen, now_s
            if now_s - self._seen_s < LASTS_S:
                return False
        # Another process may update the row first.
        same = (this_lease, leases.c.owner == row.owner, leases.c.beat == row.beat)
        changed = update(leases).where(*same).values(owner=self._owner, beat=row.beat + 1)
        return connection.execute(changed).rowcount == 1

    def release(self, connection: Connection) -> None:
        """Release the lease, so that another process can take it at once; does nothing if it is not held."""
        is_owned = (leases.c.name == self._name, leases.c.owner == self._owner)
        connection.execute(delete(leases).where(*is_owned))
