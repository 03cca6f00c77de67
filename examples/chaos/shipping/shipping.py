"""Writes a shipment for each parcel, with librdkafka and its default auto-commit every five seconds."""

import os
import signal
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

MISTAKES = ("none", "worker-pool", "cancelled-sends", "ignored-error")
MISTAKE = os.environ.get("MISTAKE", "none")
TRANSACTIONS = sys.argv[1:] == ["--transactions"]
WORK_SECONDS = float(os.environ.get("WORK_SECONDS", "0.02"))
if MISTAKE not in MISTAKES:
    sys.exit(f"there is no MISTAKE {MISTAKE}: use one of {', '.join(MISTAKES)}")
if sys.argv[1:] and not (TRANSACTIONS and MISTAKE == "none"):
    sys.exit("the only option is --transactions, and it works only without a MISTAKE")

cluster = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP"]}
consumer = Consumer(
    {
        **cluster,
        "group.id": "shipping",
        "session.timeout.ms": 1000 * int(os.environ.get("SESSION_SECONDS", "30")),
        "auto.offset.reset": "earliest",
        "enable.auto.commit": not TRANSACTIONS,
        # By default, auto-commit includes every record that the consumer has returned, processed or not.
        "enable.auto.offset.store": MISTAKE == "worker-pool",
    }
)
# Each start has a new id, so a kill leaves a transaction open, which hides later shipments until it times out.
transactional = {"transactional.id": f"shipping-{uuid.uuid4()}", "transaction.timeout.ms": 10_000}
producer = Producer({**cluster, "delivery.timeout.ms": 3000, **(transactional if TRANSACTIONS else {})})
stopping = threading.Event()
polled: list[Message] = []


def next_parcels() -> list[Message]:
    """Return the next batch. The library itself recovers from the errors that it reports here."""
    polled.clear()
    while len(polled) < 20 and (parcel := consumer.poll(0 if polled else 0.1)) is not None:
        if not parcel.error():
            polled.append(parcel)
    return polled


def ship(parcel: Message) -> None:
    """Put a shipment into the producer's buffer."""
    time.sleep(WORK_SECONDS)  # This stands for the real work.
    if MISTAKE == "cancelled-sends" and stopping.is_set():
        # As in Go, when the sends use the context that SIGTERM cancels. The caller takes the parcel for done.
        print("cancelled", parcel.value())
        return
    producer.produce("shipments", parcel.value(), parcel.key(), on_delivery=check_delivery)


def check_delivery(error: KafkaError | None, shipment: Message) -> None:
    """End the process if a send has failed, so that its parcel is delivered again."""
    if error:
        print("not sent", shipment.value(), error, flush=True)
        if MISTAKE != "ignored-error":
            os._exit(1)


def ship_and_store(parcels: list[Message]) -> None:
    """Give the offsets to auto-commit only after the cluster has acknowledged the shipments."""
    for parcel in parcels:
        ship(parcel)
    producer.flush()
    for parcel in parcels:
        try:
            consumer.store_offsets(parcel)
        except KafkaException as error:
            print("another instance has taken over", parcel.value(), error)


def ship_in_transaction(parcels: list[Message]) -> None:
    """Commit the shipments together with the offsets. An error ends the process, and the transaction is aborted."""
    offsets, membership = consumer.position(consumer.assignment()), consumer.consumer_group_metadata()
    producer.begin_transaction()
    for parcel in parcels:
        ship(parcel)
    producer.send_offsets_to_transaction(offsets, membership)
    producer.commit_transaction()


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
if TRANSACTIONS:
    producer.init_transactions()
# The next owner of the partitions gets the parcels of an incomplete batch again.
consumer.subscribe(["parcels"], on_revoke=lambda *_: polled.clear())
with ThreadPoolExecutor(2) as pool:
    is_last_batch = False
    while not is_last_batch:
        is_last_batch, batch = stopping.is_set(), next_parcels()
        if MISTAKE == "worker-pool":
            # Auto-commit passes the parcels in the pool's queue, which a crash loses.
            pool.map(ship, batch)
            producer.poll(0)
        elif batch and TRANSACTIONS:
            ship_in_transaction(batch)
        elif batch:
            ship_and_store(batch)
producer.flush()
consumer.close()
