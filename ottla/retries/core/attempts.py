"""A record's attempt history. The retry log stores it, so that it survives the worker."""

from typing import NamedTuple

ABANDONED = "abandoned"
"""The consumer ended while it had the record."""
RUNNING = "running"
"""The handler was called, and its result is not known."""
ALONE = "alone"
"""The same, and no other call could begin in the process. Any that were still running had run for `HOLD_MAX_MS`."""
OUTAGE = "outage"
"""The handler failed during an outage."""
STORE_OUTAGE = "store-outage"
"""The call failed because the store for large values was unreachable."""

CRASHES_BEFORE_ALONE = 2
"""After this many crashes during its attempts, a record is tried alone, to find out whether it is the cause."""
NOT_YET = -1


class Attempts(NamedTuple):
    """The attempts at one record. Times are in milliseconds since the epoch."""

    calls: int = 0
    """The number of calls of the handler so far."""
    due_ms: int = 0
    """When the next call is due."""
    how: str = ""
    """The state after the last call: one of the constants above. Any other value means an ordinary failure."""
    excused: int = 0
    """The calls that do not count, because of an outage or because another record may have crashed the process."""
    failed_ms: int = NOT_YET
    """The time of the first failure."""
    crashes: int = 0
    """How many of the last calls ended with their process."""
    proven: bool = False
    """Whether the handler is proven to work: another key has succeeded since the first failure."""
    reason: str = ""
    """The text of the last failure."""
    lease: str = ""
    """If set, the last call is still running in a client, until `due_ms`. Only a node can resume it."""
    done: bool = False
    """A call has succeeded after it had ended. The record gets no further call, but its key waits for a running one."""
    postponed: int = 0
    """How many of the excused calls a client has postponed. Users do not see them as deliveries."""

    @property
    def counted(self) -> int:
        """The number of calls that count towards the limit."""
        return self.calls - self.excused

    @property
    def shown(self) -> int:
        """The number of calls that users see."""
        return self.calls - self.postponed

    def before_call(self, now_ms: int, due_ms: int, *, alone: bool, crashes: int) -> Attempts:
        """Return what to store before the handler is called. It applies if the process ends before the handler."""
        return self._replace(
            calls=self.calls + 1,
            due_ms=due_ms,
            how=ALONE if alone else RUNNING,
            failed_ms=now_ms if self.failed_ms < 0 else self.failed_ms,
            crashes=crashes,
        )

    def after_failure(self, now_ms: int, reason: str) -> Attempts:
        """Return the attempts after the handler has raised an exception."""
        failed_ms = now_ms if self.failed_ms < 0 else self.failed_ms
        return self._replace(calls=self.calls + 1, how="", failed_ms=failed_ms, crashes=0, reason=reason)

    def after_postponement(self, now_ms: int, reason: str) -> Attempts:
        """Return the attempts after a client has postponed the record. `calls` rises, so each ack id is new."""
        return self.after_failure(now_ms, reason)._replace(excused=self.excused + 1, postponed=self.postponed + 1)

    def after_abandon(self, reason: str, *, alone: bool) -> Attempts:
        """Return the attempts after a consumer has ended with the record. That counts only if it had no other one."""
        return self._replace(calls=self.calls + 1, how=ABANDONED, excused=self.excused + (not alone), reason=reason)

    def for_next_owner(self) -> Attempts:
        """Return the attempts as the next owner of the partition counts them.

        If the last call ended with its process, it counts only if the record ran alone.
        """
        if self.lease:
            return self._replace(lease="")
        if self.how == RUNNING:
            return self._replace(how="", excused=self.excused + 1)
        return self._replace(how="") if self.how == ALONE else self


UNTRIED = Attempts()
