"""Access to a running cluster of Ottla or Apache Kafka, with the same interface as an embedded one.

Start with `cluster.py`. Records go through confluent-kafka, and all other requests through `ottla.client.kafka`.
"""
