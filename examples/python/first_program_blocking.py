"""Sends a record and reads the topic `fruit` without asyncio."""

import ottla.sync

BOOTSTRAP = "127.0.0.1:19091,127.0.0.1:19092,127.0.0.1:19093"

with ottla.sync.Producer(BOOTSTRAP) as producer:
    print(producer.send_and_wait("fruit", b"two", key=b"apple"))

with ottla.sync.Consumer(BOOTSTRAP) as consumer:
    consumer.assign(consumer.partitions_of("fruit"))
    for record in consumer.poll(timeout_s=5):
        print(record.partition, record.offset, record.key, record.value)
