"""The state machine of a hosted consumer, which decides when its Consume stream ends and with which error. Pure."""

from typing import Literal

from ottla.errors import OttlaError

ConsumerPhase = Literal["open", "draining", "read-only", "leaving", "leaving-read-only", "ended", "failed"]
ConsumerEvent = Literal["drain", "half-close", "leave", "end"]

_TRANSITIONS: dict[ConsumerEvent, dict[ConsumerPhase, ConsumerPhase]] = {
    # The client wants no more records, but still acknowledges those that it has.
    "drain": {"open": "draining"},
    # The client has closed its side right after its subscription, so it will never acknowledge a record.
    "half-close": {"open": "read-only", "leaving": "leaving-read-only"},
    # The client is gone, or this node no longer serves it.
    "leave": {"open": "leaving", "draining": "leaving", "read-only": "leaving-read-only"},
    # The consumer's tasks have ended. That is a failure unless it was leaving.
    "end": {
        "open": "failed",
        "draining": "failed",
        "read-only": "failed",
        "leaving": "ended",
        "leaving-read-only": "ended",
    },
}


class ConsumerState:
    """Says what a consumer and its stream may still do. An event without a transition changes nothing."""

    def __init__(self) -> None:
        self.phase: ConsumerPhase = "open"
        self.error: OttlaError | None = None
        """The first error. It ends the stream in every phase."""
        self.deferred_error: OttlaError | None = None
        """Ends the stream once no other record is in flight, unless the client drains it."""

    def apply_event(self, event: ConsumerEvent) -> None:
        """Make the event's transition."""
        self.phase = _TRANSITIONS[event].get(self.phase, self.phase)

    def fail(self, error: OttlaError) -> None:
        """End the stream with an error."""
        self.error = self.error or error

    @property
    def is_leaving(self) -> bool:
        """Whether the consumer was told to leave its group."""
        return self.phase in ("leaving", "leaving-read-only", "ended")

    @property
    def has_ended(self) -> bool:
        """Whether the consumer has released its records."""
        return self.phase in ("ended", "failed")

    @property
    def is_read_only(self) -> bool:
        """Whether the stream ends after an idle time, because its client can send nothing."""
        return self.phase in ("read-only", "leaving-read-only")

    @property
    def ends_when_settled(self) -> bool:
        """Whether the stream ends once no record is in flight and every acknowledgement is reported."""
        return self.phase == "draining" or self.deferred_error is not None
