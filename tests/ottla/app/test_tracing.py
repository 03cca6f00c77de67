"""Trace context passes through an app, with and without OpenTelemetry."""

import subprocess
import sys
from typing import Any

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

from ottla import App, Exponential, Message, Producer, Retry
from ottla.client.records import ConsumerRecord
from ottla.client.tracing.context import TRACE_HEADERS, tracing
from ottla.sync import Producer as SyncProducer
from ottla.testing import TestApp

TRACE = "0af7651916cd43dd8448eb211c80319c"
CONTEXT = [("traceparent", f"00-{TRACE}-b7ad6b7169203331-01".encode()), ("tracestate", b"vendor=1")]
RETRY = Retry(attempts=3, backoff=Exponential("1s", "1s"), in_memory=1, outage_timeout="0s")


@pytest.fixture
def spans(monkeypatch: pytest.MonkeyPatch) -> InMemorySpanExporter:
    """The spans of a program that has configured OpenTelemetry."""
    provider, found = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(found))
    # A process can set it only once.
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    monkeypatch.setattr(tracing, "spans", None)
    return found


def context(record: ConsumerRecord) -> list[Any]:
    """Return the trace context of a record."""
    return [each for each in record.headers if each[0] in TRACE_HEADERS]


def shop() -> App:
    """An app that sends in every way, and fails for bob."""
    app = App("billing")

    @app.listen("orders", to="returned", retry=RETRY)
    async def charge(message: Message) -> str:
        if message.key == b"bob":
            raise ConnectionError("away")
        await app.send("sent", "")
        async with Producer() as producer:
            await producer.send_and_wait("produced", b"")
        return "paid"

    @app.listen("plain orders")
    def plain(message: Message) -> None:
        with SyncProducer() as producer:
            producer.send_and_wait("produced plainly", b"")

    return app


async def send(*keys: bytes, topic: str = "orders") -> None:
    """Send records with a trace context, as another program would."""
    async with Producer() as producer:
        for delivery in [await producer.send(topic, b"", key=key, headers=CONTEXT) for key in keys]:
            await delivery


def test_everything_that_a_handler_sends_has_the_trace_context_of_its_record() -> None:
    with TestApp(shop()) as test:
        test.run(send(b"ann"))
        test.run(send(b"ann", topic="plain orders"))
        test.run(send(b"bob"))
        test.settle()
        for topic in ("returned", "sent", "produced", "produced plainly", "billing.dead-letters"):
            (record,) = test.read(topic)
            assert context(record) == CONTEXT, topic
        test.send("orders", [("cat", "")])
        test.settle()
        assert context(test.read("sent")[-1]) == []


def named(spans: InMemorySpanExporter, name: str) -> list[ReadableSpan]:
    """Return the spans with this name."""
    return [each for each in spans.get_finished_spans() if each.name == name]


def test_spans_follow_the_conventions_for_messaging(spans: InMemorySpanExporter) -> None:
    with TestApp(shop()) as test:
        test.run(send(b"ann"))
        test.settle()
        test.run(send(b"bob"))
        test.settle()
        (sent,) = test.read("sent")
    processed, *failed = named(spans, "process orders")
    assert processed.kind is SpanKind.CONSUMER
    assert processed.attributes == {
        "messaging.system": "kafka",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": "orders",
        "messaging.destination.partition.id": "0",
        "messaging.consumer.group.name": "billing",
        "messaging.kafka.offset": 0,
        "messaging.kafka.message.key": "ann",
    }
    assert [f"{link.context.trace_id:x}" for link in processed.links] == [TRACE.lstrip("0")]
    assert [each.status.status_code for each in failed] == [StatusCode.ERROR] * 3
    (created,) = named(spans, "create sent")
    assert created.kind is SpanKind.PRODUCER
    assert created.parent.span_id == processed.context.span_id
    assert f"{created.context.span_id:016x}" in (dict(sent.headers)["traceparent"] or b"").decode()
    names = {each.name for each in spans.get_finished_spans()}
    assert names == {"process orders", "create sent", "create returned", "create produced"}


def test_the_span_of_a_batch_has_links_to_all_its_records(spans: InMemorySpanExporter) -> None:
    app = App("billing")

    @app.listen("orders", batch=10, retry=RETRY)
    async def charge(messages: list[Message]) -> None:
        if len(messages) > 1:
            raise ConnectionError("away")

    with TestApp(app) as test:
        test.run(send(b"ann", b"bob"))
        test.settle()
    first = named(spans, "process orders")[0]
    assert first.attributes["messaging.batch.message_count"] == len(first.links) == 2
    assert first.parent is None
    assert first.status.status_code is StatusCode.ERROR


def test_opentelemetry_is_not_needed() -> None:
    program = (
        "import sys; sys.modules['opentelemetry'] = None\n"
        "from ottla.client.tracing.context import tracing\n"
        "tracing.start(); assert not tracing.is_active"
    )
    subprocess.run([sys.executable, "-c", program], check=True)
