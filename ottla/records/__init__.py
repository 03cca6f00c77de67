"""Kafka's record batch format (magic 2), which clients, the network and the logs on disk all share. Pure.

Start with `batch.py`, the header, which is all that a broker usually reads. `record.py` encodes and decodes the
records.
"""
