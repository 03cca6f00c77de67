"""Access to a running cluster of Ottla or Apache Kafka, with the same interface as an embedded one.

Start with `cluster.py`. Requests use confluent-kafka, or `ottla.client.kafka` where the broker must be chosen.
"""
