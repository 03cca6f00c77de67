"""Dead letters are found, changed, sent again and discarded, on a cluster in memory."""

from collections.abc import Iterator

import pytest

from ottla import App, DeadLetter, Exponential, Message, Retry
from ottla.client.errors import BrokerError
from ottla.dead_letters.errors import DeadLetterNotFoundError, NotRedrivableError
from ottla.dead_letters.open_dead_letters import OpenDeadLetters
from ottla.errors import ErrorCode
from ottla.retries.core.dead_letter_index import DeadLetterStatus
from ottla.retries.ports import NewRecord
from ottla.testing import TestApp
from ottla.testing.memory_cluster import MemoryCluster
from ottla.v1 import common_pb2


class Bank:
    """An app whose handler fails until `open` is set."""

    def __init__(self) -> None:
        self.open = False
        self.paid: list[str] = []
        self.app = App("billing")
        retry = Retry(attempts=2, backoff=Exponential("1s"), after_exhaustion="follow", outage_timeout="0s")
        self.app.listen("orders", retry=retry)(self.pay)

    async def pay(self, value: str) -> None:
        """Pay one order, or fail if the bank is closed."""
        if not self.open:
            raise ConnectionError("closed")
        self.paid.append(value)


class Operator:
    """An operator who manages the dead letters of a test's app."""

    def __init__(self, test: TestApp) -> None:
        self.run = test.run
        self.dead_letters = OpenDeadLetters(test._cluster, "billing")


@pytest.fixture
def bank() -> Bank:
    return Bank()


@pytest.fixture
def test(bank: Bank) -> Iterator[TestApp]:
    with TestApp(bank.app) as serving:
        serving.send("orders", [("ann", "one"), ("ann", "two"), ("bob", "three")])
        serving.settle()
        yield serving


def test_a_redrive_includes_later_dead_letters_of_the_same_key(bank: Bank, test: TestApp) -> None:
    operator = Operator(test)
    found = operator.run(operator.dead_letters.find(key="ann"))
    test.send("orders", [("ann", "four")])
    test.settle()
    bank.open = True
    assert operator.run(operator.dead_letters.redrive(found)) == 2
    test.settle()
    assert bank.paid == ["one", "two", "four"]


def test_a_dead_letter_can_be_edited_and_redriven(bank: Bank, test: TestApp) -> None:
    operator = Operator(test)
    one, two = operator.run(operator.dead_letters.find(key="ann"))
    assert one.reason.message == "closed"
    assert "an earlier record of its key" in two.reason.message
    operator.run(operator.dead_letters.edit(one.number, "ONE"))
    _, dead_letter = operator.run(operator.dead_letters.dead_letter(one.number))
    assert (dead_letter.value, dead_letter.key) == (b"ONE", b"ann")
    bank.open = True
    test.redrive(key="ann")
    test.settle()
    assert bank.paid == ["ONE", "two"]


def test_a_key_resumes_when_its_dead_letters_are_discarded(bank: Bank, test: TestApp) -> None:
    operator = Operator(test)
    bank.open = True
    assert operator.run(operator.dead_letters.discard(operator.run(operator.dead_letters.find(key="ann")))) == 2
    test.send("orders", [("ann", "four"), ("bob", "five")])
    test.settle()
    assert bank.paid == ["four"], "bob's is still closed"
    assert [each.key for each in operator.run(operator.dead_letters.find())] == [b"bob", b"bob"]
    assert len(operator.run(operator.dead_letters.find(status=DeadLetterStatus.DISCARDED))) == 2


def test_concurrent_redrives_deliver_a_dead_letter_once(bank: Bank, test: TestApp) -> None:
    first, second = Operator(test), Operator(test)
    found = first.run(first.dead_letters.find()), second.run(second.dead_letters.find())
    bank.open = True
    assert first.run(first.dead_letters.redrive(found[0])) == 3
    assert second.run(second.dead_letters.redrive(found[1])) == 0
    test.settle()
    assert sorted(bank.paid) == ["one", "three", "two"]


def test_a_missing_dead_letter_is_named(test: TestApp) -> None:
    operator = Operator(test)
    with pytest.raises(DeadLetterNotFoundError, match="has no dead letter 99"):
        operator.run(operator.dead_letters.dead_letter(99))


def spring_dead_letter(value: bytes, partition: bytes = bytes(4)) -> NewRecord:
    """As Spring Kafka writes it."""
    place = {"topic": b"orders", "partition": partition, "offset": bytes(7) + b"\x07", "timestamp": bytes(8)}
    headers = [(f"kafka_dlt-original-{name}", value) for name, value in place.items()]
    return NewRecord(b"ann", value, [*headers, ("kafka_dlt-original-consumer-group", b"spring")])


@pytest.mark.parametrize("partition", [bytes(4), b"damaged"])
def test_a_dead_letter_of_another_group_is_redriven_to_the_handler_that_gave_it_up(partition: bytes) -> None:
    app, calls = App("fixer"), list[tuple[str, bytes | None]]()

    @app.listen("orders-dlt")
    async def fix(value: str, message: Message) -> None:
        calls.append((value, message.header("kafka_dlt-original-topic")))
        if len(calls) == 1:
            raise DeadLetter("not yet")

    with TestApp(app) as test:
        publish = test._cluster.publish("orders-dlt", spring_dead_letter(b"one", partition))
        test.run(publish)
        test.settle()
        dead_letters = OpenDeadLetters(test._cluster, "fixer")
        (found,) = test.run(dead_letters.find())
        assert found.origin.topic == ("orders" if partition == bytes(4) else "orders-dlt")
        assert test.redrive() == 1
        test.settle()
    assert calls[0] == calls[-1] or partition == b"damaged"
    assert len(calls) == 2


class StrictCluster(MemoryCluster):
    """Topics are not created on first use."""

    async def start(self, topic: str, partition: int) -> int:
        if topic not in self.topics:
            raise BrokerError(
                common_pb2.Error(code=common_pb2.ErrorCode.ValueType(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
            )
        return await super().start(topic, partition)


async def test_a_dead_letter_that_no_handler_can_get_stays() -> None:
    """The group's dead-letter topic may have records of a topic that no app of the group has read."""

    cluster = StrictCluster()
    await cluster.publish("fixer.dead-letters", spring_dead_letter(b"one"))
    dead_letters = OpenDeadLetters(cluster, "fixer")
    with pytest.raises(NotRedrivableError, match="no app of group fixer has read orders-0"):
        await dead_letters.redrive(await dead_letters.find())
    assert len(await dead_letters.find()) == 1


def test_a_message_has_the_same_id_and_timestamp_in_each_attempt_and_redrive() -> None:
    app, seen = App("billing"), list[Message]()

    @app.listen("orders", retry=Retry(attempts=2, backoff=Exponential("1s"), outage_timeout="0s"))
    async def pay(message: Message) -> None:
        seen.append(message)
        raise ConnectionError("closed")

    with TestApp(app) as test:
        test.send("orders", [("ann", "one")])
        test.settle()
        test.redrive()
        test.settle()
        operator = Operator(test)
        (dead_letter,) = operator.run(operator.dead_letters.find())
        operator.run(operator.dead_letters.edit(dead_letter.number, "ONE"))
        test.redrive()
        test.settle()
    assert [each.value for each in seen] == 4 * [b"one"] + 2 * [b"ONE"]
    assert len({each.id for each in seen}) == 1
    assert len({each.timestamp_ms for each in seen}) == 1
