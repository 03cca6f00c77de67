"""Spans of OpenTelemetry, with the attributes of its conventions for messaging. This module needs
`ottla[opentelemetry]`.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

from opentelemetry import propagate, trace
from opentelemetry.trace import Link, SpanKind, StatusCode
from opentelemetry.util.types import AttributeValue

from ottla.records.record import Header


class TracedRecord(Protocol):
    """A received record."""

    @property
    def topic(self) -> str:
        """Its topic."""
        ...

    @property
    def partition(self) -> int:
        """Its partition."""
        ...

    @property
    def offset(self) -> int:
        """Its offset."""
        ...

    @property
    def key(self) -> bytes | None:
        """Its key."""
        ...

    @property
    def headers(self) -> Sequence[Header]:
        """Its headers."""
        ...


def configured_spans() -> Spans | None:
    """Return None if the program has no tracer provider, because spans would then have no effect."""
    return None if isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider) else Spans()


class Spans:
    """Creates spans with the program's tracer provider."""

    def __init__(self) -> None:
        self._tracer = trace.get_tracer("ottla")

    def create(self, topic: str) -> Sequence[Header]:
        """Create the producer span of a new record, and return its context as headers."""
        attributes = _attributes("create", topic)
        carrier: dict[str, str] = {}
        with self._tracer.start_as_current_span(f"create {topic}", kind=SpanKind.PRODUCER, attributes=attributes):
            propagate.inject(carrier)
        return [(name, value.encode()) for name, value in carrier.items()]

    @contextmanager
    def process(self, group: str, records: Sequence[TracedRecord]) -> Iterator[list[BaseException]]:
        """Enclose a handler's call in a consumer span, with links to the producer spans of its records. A single
        record's producer span is also the parent.
        """
        contexts = [
            propagate.extract({name: value.decode(errors="replace") for name, value in record.headers if value})
            for record in records
        ]
        parents = [trace.get_current_span(context).get_span_context() for context in contexts]
        first = records[0]
        attributes = _attributes("process", first.topic) | {
            "messaging.consumer.group.name": group,
            "messaging.destination.partition.id": str(first.partition),
        }
        if len(records) > 1:
            attributes["messaging.batch.message_count"] = len(records)
        else:
            attributes["messaging.kafka.offset"] = first.offset
            if first.key is not None:
                attributes["messaging.kafka.message.key"] = first.key.decode(errors="backslashreplace")
        with self._tracer.start_as_current_span(
            f"process {first.topic}",
            context=contexts[0] if len(records) == 1 else None,
            kind=SpanKind.CONSUMER,
            attributes=attributes,
            links=[Link(parent) for parent in parents if parent.is_valid],
        ) as span:
            errors: list[BaseException] = []
            yield errors
            for error in errors:
                span.record_exception(error)
            if errors:
                span.set_status(StatusCode.ERROR)


def _attributes(operation: str, topic: str) -> dict[str, AttributeValue]:
    return {
        # Tools know this system, and records have the same form.
        "messaging.system": "kafka",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": topic,
    }
