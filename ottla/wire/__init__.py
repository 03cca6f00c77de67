"""The Kafka protocol: encoding and decoding of messages. Pure: no clock, no network.

Start with `schema.py`, which describes messages, and `codec.py`, which compiles the descriptions. `generate.py` writes
the classes in `messages`. `produce.py` and `fetch.py` are written by hand, so that records are not copied.
"""
