"""No view, search or download reveals a masked part of a value."""

import asyncio
import json
from typing import Any, get_args

import msgspec
import pytest

from ottla.client.records import ConsumerRecord
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.masking_rules import MaskingRule
from ottla.cluster.settings.node_config import load
from ottla.console_worker.messages.masking import TopicMasks
from ottla.console_worker.messages.payloads import ChosenFormat
from ottla.console_worker.messages.record_files import FILES
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.messages.requests import MessageSelection
from ottla.payloads.schemas import framed
from ottla.records.record import Header
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import (
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    dead_letter_headers,
    decision_headers,
)
from tests.needs import only_with

BY_FIELD = MaskingRule("pay.*", fields=("card_number",))
BY_PATTERN = MaskingRule("pay.*", patterns=("41[0-9]{2}",))
VALUES = [
    b'{"card_number": "4111"}',
    b'{"a": [{"cardNumber": 4111}]}',
    b'{"card\\u005fnumber": "\\u0034111"}',
    b'{"card_number": "4111", "card_number": ""}',
    b'{"card_number": "4111"',
    json.dumps({"body": '{"card_number": "4111"}'}).encode(),
    b'["Ann", "4111"]',
    b"card 4111",
    b"\xff4111",
    b'{"a":' * 100 + b'{"card_number": "4111"}' + b"}" * 100,
    msgspec.msgpack.encode({"card_number": "4111", "raw": b"4111"}),
    framed(1, b"4111"),
]


def record_of(value: bytes, *headers: Header) -> ConsumerRecord:
    return ConsumerRecord("pay.eu", 0, 0, 0, None, value, headers)


def headers_from(topic: str, *earlier: Header) -> list[Header]:
    return dead_letter_headers(earlier, RecordOrigin(topic, 0, 0, 0, "g"), FailureReason("ValueError", "bad 4111"))


PLAIN_SEARCHES = [{"text": "4111"}, {"text": "34 31 31 31"}, {"header": "kafka_dlt-exception-message=bad 4111"}]
FILTERS = [
    {"filter": 'value.card_number == "4111" || value.contains("4111")'},
    {"filter": 'headers.exists(name, headers[name].contains("4111"))'},
]


@pytest.mark.parametrize("rule", [BY_FIELD, BY_PATTERN, MaskingRule("*")], ids=["field", "pattern", "all"])
@pytest.mark.parametrize(
    "searches", [PLAIN_SEARCHES, pytest.param(FILTERS, marks=only_with("cel-expr-python"))], ids=["plain", "filters"]
)
def test_nothing_reveals_a_masked_part(rule: MaskingRule, searches: list[dict[str, Any]]) -> None:
    viewer = RecordViewer(WorkerSettings(masking_rules=[rule]))

    async def check(record: ConsumerRecord, chosen: ChosenFormat) -> None:
        view = msgspec.json.encode(await viewer.view_record(record, chosen=chosen))
        for output in (view, *(kind(viewer, chosen).encode_line(record) for kind in FILES.values())):
            assert not any(each in output for each in (b"111", b"31 31", b"NDExM", b"QxMT", b"0MTEx")), output
        for each in searches:
            assert not await RecordMatcher(MessageSelection(topic="t", format=chosen, **each), viewer).is_match(record)

    async def check_all() -> None:
        for value in VALUES:
            for chosen in get_args(ChosenFormat):
                await check(record_of(value, *headers_from("x")), chosen)

    asyncio.run(check_all())


def test_the_other_parts_stay_visible() -> None:
    rules = [BY_FIELD, MaskingRule("pay.eu", patterns=("ab", "bcd", "z*")), MaskingRule("other", fields=("total",))]
    viewer = RecordViewer(WorkerSettings(masking_rules=rules))
    record = record_of(b'{"Card-Number": {"a": 1}, "total": 5, "note": "\xc3\xa4 abcd!"}', ("to", b"ab@example"))
    view = asyncio.run(viewer.view_record(record))
    assert json.loads(view.value.text) == {"Card-Number": "***", "total": 5, "note": "ä ***!"}
    assert (view.headers[0].value.text, view.is_masked) == ("***@example", True)


@pytest.mark.parametrize(
    ("topic", "headers", "is_masked"),
    [
        ("orders", [], False),
        ("eu.pay", [], True),
        ("eu.pay-retry-1000", [], True),
        ("eu.pay-dlt", [], True),
        ("eu.pay.DLT", [], True),
        ("orders-dlt", [], False),
        ("eu.pay.again-0", [("kafka_original-topic", b"eu.pay")], True),
        ("orders.again-0", [("kafka_original-topic", b"orders")], False),
        (topic_names.retry_log("a.b", "eu.pay"), [], True),
        (topic_names.retry_log("a" * 250, "eu.pay"), [], True),
        (topic_names.retry_log("g", "orders"), [], False),
        ("g.dead-letters", headers_from("eu.pay"), True),
        ("g.dead-letters", headers_from("orders"), False),
        ("g.dead-letters", headers_from("eu.pay", *headers_from("orders")), True),
        ("g.dead-letters", decision_headers(DeadLetterVerdict.EDITED, [1], headers_from("orders")), True),
        ("g.dead-letters", [], True),
        ("__delayed_records", [], True),
    ],
    ids=lambda each: each[-30:] if isinstance(each, str) else "",
)
def test_rules_follow_records_into_other_topics(topic: str, headers: list[Header], is_masked: bool) -> None:
    assert (TopicMasks([MaskingRule("eu.pay", ("card",))]).find_mask(topic, headers) is not None) == is_masked


@pytest.mark.parametrize("rules", ["card", '[{"topics": "a", "field": ["b"]}]', '[{"topics": "a", "patterns": ["("]}]'])
def test_a_node_does_not_start_with_invalid_rules(rules: str) -> None:
    with pytest.raises(ConfigurationError, match=r"console\.masking\.rules"):
        load(None, {}, [f"console.masking.rules={rules}"])


def test_the_rules_apply_to_the_names_of_headers() -> None:
    viewer = RecordViewer(WorkerSettings(masking_rules=[BY_FIELD, BY_PATTERN]))
    record = record_of(b"{}", ("Card-Number", b"\xff5500"), ("card-4111", None), ("trace", b"7"))
    assert viewer.visible_headers(record) == [("Card-Number", b"***"), ("card-***", None), ("trace", b"7")]
    assert viewer.visible_headers(record_of(b"{}", ("body", b'{"card_number": "x"}'))) == [("body", b"***")]
