"""Propagates W3C trace context in the headers of records.

Without OpenTelemetry, what a handler sends gets the trace context of the record that it handles. With a tracer provider
of OpenTelemetry, there are also spans.
"""

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from ottla.records.record import Header

if TYPE_CHECKING:
    # OpenTelemetry is optional.
    from ottla.client.tracing.spans import Spans, TracedRecord

TRACE_HEADERS = frozenset(("traceparent", "tracestate"))

RECEIVED: ContextVar[Sequence[Header]] = ContextVar("ottla_trace", default=())
"""The trace context of the record that is being handled, if there are no spans."""


class Tracing:
    """The trace context of this process. spans: None unless OpenTelemetry is installed and has a tracer provider."""

    def __init__(self) -> None:
        self.spans: Spans | None = None

    def start(self) -> None:
        """Look for a tracer provider. Clients and apps call this when they start."""
        if "opentelemetry.trace" not in sys.modules and "OTEL_PYTHON_TRACER_PROVIDER" not in os.environ:
            # Nothing has set a provider, and the import would take 50 ms.
            return
        try:
            from ottla.client.tracing.spans import configured_spans
        except ImportError:
            return
        self.spans = configured_spans()

    @property
    def is_active(self) -> bool:
        """Whether `headers` may add any."""
        return self.spans is not None or bool(RECEIVED.get())

    def headers(self, topic: str, headers: Sequence[Header]) -> Sequence[Header]:
        """Return the headers of a new record with the current trace context, unless they have one already."""
        if any(header[0] in TRACE_HEADERS for header in headers):
            return headers
        context = RECEIVED.get() if self.spans is None else self.spans.create(topic)
        return [*headers, *context]

    @contextmanager
    def processing(self, group: str, records: Sequence[TracedRecord]) -> Iterator[list[BaseException]]:
        """Enclose a handler's call. Add the exceptions that it does not raise itself to the result."""
        if self.spans is not None:
            with self.spans.process(group, records) as errors:
                yield errors
            return
        # A batch has no trace context of its own.
        trace_headers = (
            [header for header in records[0].headers if header[0] in TRACE_HEADERS] if len(records) == 1 else []
        )
        if not trace_headers:
            yield []
            return
        token = RECEIVED.set(trace_headers)
        try:
            yield []
        finally:
            RECEIVED.reset(token)


tracing = Tracing()
