"""Conversion between record values and the types that handler parameters are annotated with.

Start with `decoding.py` and `encoding.py`. `registry.py` adds Confluent's Schema Registry and its wire format.
"""
