"""No header of a producer changes what happens to other records, and handlers always see it unchanged."""

import struct

from hypothesis import example, given, settings
from hypothesis import strategies as st

from ottla import App, DeadLetter, Message, Retry, RetryTopics
from ottla.records.record import Header
from ottla.retries.core.header_escapes import ESCAPE
from ottla.retries.core.retry_log_records import PREFIX
from ottla.retries.core.retry_topics import DUE
from ottla.testing import TestApp
from tests.support.hostile_headers import EDIT, NAMES, PAYMENT, VALUES
from tests.support.seeds import scaled

HEADERS = st.lists(
    st.tuples(st.sampled_from([*NAMES, *(ESCAPE + name for name in NAMES)]), st.sampled_from(VALUES)), max_size=6
)


@settings(max_examples=scaled(50))
@given(HEADERS)
@example([(f"{PREFIX}kind", b"resolved"), (f"{PREFIX}offset", b"0")])
@example([(f"{PREFIX}kind", b"claim"), (f"{PREFIX}how", b"somebody")])
@example(EDIT)
@example(PAYMENT)
def test_headers_survive_a_retry_a_restart_and_a_redrive_and_affect_nothing(headers: list[Header]) -> None:
    app, seen, handled, is_repaired = App("shop"), list[tuple[Header, ...]](), list[str](), False

    @app.listen("payments", "comments", retry=Retry(in_memory=1, backoff="1m"))
    async def handle(value: str, message: Message) -> None:
        if value == "hostile":
            seen.append(message.headers)
        if not is_repaired:
            raise DeadLetter if value == "payment" or (value == "hostile" and message.attempt > 1) else OSError
        handled.append(f"{message.topic} {value}")

    with TestApp(App("other")) as cluster:
        with TestApp(app) as test:
            test.send("payments", [("ann", "payment")])
            test.send("comments", [("bob", "honest")])
            test.advance("1s")
            test.run(app.send("comments", "hostile", key="eve", headers=headers))
            test.advance("90s")
        is_repaired = True
        with TestApp(app) as test:
            assert test.redrive(topic="payments") == 1
            assert test.redrive(topic="comments") == 1
            cluster.settle()
    assert sorted(handled) == ["comments honest", "comments hostile", "payments payment"]
    assert seen == [tuple(headers)] * 3


def test_a_due_time_in_the_main_topic_delays_nothing() -> None:
    app, handled = App("shop"), list[str]()

    @app.listen("orders", retry=RetryTopics())
    async def handle(value: str) -> None:
        handled.append(value)

    with TestApp(app) as test:
        test.run(app.send("orders", "hostile", key="ann", headers=[(DUE, struct.pack(">q", 1 << 60))]))
        test.send("orders", [("ann", "honest")])
        test.advance("1s")
    assert handled == ["hostile", "honest"]
