"""The day's events, printed as they happen."""

import time
from collections import Counter
from typing import NamedTuple

from tests.integration.day.books import Books, Counts


class Event(NamedTuple):
    """at_s: the time since the shop opened. fault: the kind of fault, or "" if the event is not a fault."""

    at_s: float
    what: str
    fault: str
    counts: Counts


class Timeline:
    """Prints a line for each event, with the number of orders, payments and receipts at that time."""

    def __init__(self, books: Books, *, quiet: bool) -> None:
        self._books = books
        self._quiet = quiet
        self._began_s = time.monotonic()
        self.events: list[Event] = []
        if not quiet:
            print(" time  orders  charged  receipts  fault")

    @property
    def faults(self) -> Counter[str]:
        """Return how often each kind of fault has happened."""
        return Counter(each.fault for each in self.events if each.fault)

    def add(self, what: str, fault: str = "") -> None:
        """Print what has just happened."""
        event = Event(round(time.monotonic() - self._began_s, 1), what, fault, self._books.counts())
        self.events.append(event)
        if not self._quiet:
            minutes, seconds = divmod(int(event.at_s), 60)
            number = str(self.faults.total()) if fault else ""
            counts = event.counts
            print(
                f"{minutes:2}:{seconds:02}  {counts.orders:6}  {counts.payments:7}  {counts.receipts:8}  {number:>5}  "
                f"{what}",
                flush=True,
            )
