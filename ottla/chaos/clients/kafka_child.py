"""A process with a client of librdkafka. It imports nothing of Ottla, so that it starts quickly.

Each line on its standard input is a JSON list: a method of the application and its arguments. The reply is a list with
the result and an error message.
"""

import json
import logging
import os
import socket
import sys
from contextlib import suppress
from typing import Any

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, Producer, ShareConsumer, TopicPartition

# The library logs fatal errors at every log level. They are expected, and the history has them.
_LOG = logging.getLogger("librdkafka")
_LOG.disabled = True


class _Transactions:
    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s

    def connect(self, producer: dict[str, Any], consumer: dict[str, Any]) -> None:
        self._producer = Producer({**producer, "logger": _LOG})
        self._consumer = Consumer(consumer)
        self._producer.init_transactions(self._timeout_s)

    def committed_offset(self, topic: str, partition: int) -> int:
        (committed,) = self._consumer.committed([TopicPartition(topic, partition)], self._timeout_s)
        if committed.error is not None:
            raise KafkaException(committed.error)
        return max(0, committed.offset)

    def begin(self) -> None:
        self._producer.begin_transaction()

    def send_records(self, writes: list[tuple[str, int, str, str, int]]) -> list[int]:
        reports: list[Any] = []
        for topic, partition, value, key, _ in writes:
            self._producer.produce(topic, value, key or None, partition, lambda _, message: reports.append(message))
        if self._producer.flush(self._timeout_s):
            raise KafkaException(f"records were not acknowledged within {self._timeout_s:g} s")
        offsets = {}
        for message in reports:
            if message.error() is not None:
                raise KafkaException(message.error())
            offsets[message.value().decode()] = -1 if message.offset() is None else message.offset()
        return [offsets[value] for _, _, value, _, _ in writes]

    def send_offset(self, topic: str, partition: int, offset: int) -> None:
        group = self._consumer.consumer_group_metadata()
        self._producer.send_offsets_to_transaction([TopicPartition(topic, partition, offset)], group, self._timeout_s)

    def commit(self) -> None:
        self._producer.commit_transaction(self._timeout_s)

    def abort(self) -> None:
        self._producer.abort_transaction(self._timeout_s)


class _Shares:
    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s

    def connect(self, settings: dict[str, Any], topic: str) -> None:
        self._consumer, self._topic = ShareConsumer({**settings, "logger": _LOG}), topic
        self._consumer.subscribe([topic])

    def poll(self, timeout_s: float) -> list[tuple[Any, ...]]:
        return [
            (message.partition(), message.offset(), (message.value() or b"").decode(), message.delivery_count())
            for message in self._consumer.poll(timeout_s)
        ]

    def commit(self, acknowledgements: list[tuple[int, int, str]]) -> list[tuple[int, str]]:
        for partition, offset, name in acknowledgements:
            self._consumer.acknowledge_offset(self._topic, partition, offset, AcknowledgeType[name.upper()])
        errors = self._consumer.commit_sync(self._timeout_s)
        return [(entry.partition, "" if error is None else str(error)) for entry, error in errors.items()]

    def close(self) -> None:
        self._consumer.close()


def _serve() -> None:
    application = {"transactions": _Transactions, "shares": _Shares}[sys.argv[1]](float(sys.argv[2]))
    parent = socket.socket(fileno=0)
    with suppress(ConnectionError):
        for line in parent.makefile():
            method, *arguments = json.loads(line)
            try:
                reply = getattr(application, method)(*arguments), ""
            except (KafkaException, SystemError) as error:
                # confluent-kafka wraps a fatal error in a SystemError if it also has deliveries to report.
                reply = None, str(error.__cause__ or error)
            parent.sendall(json.dumps(reply).encode() + b"\n")
    # The parent has died. The library's destructors would wait for the cluster.
    os._exit(0)


if __name__ == "__main__":
    _serve()
