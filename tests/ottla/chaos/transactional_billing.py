"""A service under test: it copies `orders` to `invoices` in transactions, with librdkafka.

Each start has a new transactional id, so a kill leaves a transaction open that hides later invoices until it times out.
"""

import os
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer


def main() -> None:
    Path(f"{os.getpid()}.pid").touch()
    cluster = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP"]}
    group = {"group.id": "billing", "session.timeout.ms": 6000, "enable.auto.commit": False}
    consumer: Any = Consumer(cluster | group | {"auto.offset.reset": "earliest"})
    producer = Producer(cluster | {"transactional.id": f"billing-{os.getpid()}", "transaction.timeout.ms": 20_000})
    producer.init_transactions()
    consumer.subscribe(["orders"])
    while True:
        if orders := [order for order in consumer.consume(20, 0.05) if not order.error()]:
            producer.begin_transaction()
            for order in orders:
                producer.produce("invoices", b"invoice", order.key(), headers={"order": order.value()})
                # The work for an order.
                time.sleep(0.02)
            offsets = consumer.position(consumer.assignment())
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
            producer.commit_transaction()


if __name__ == "__main__":
    main()
