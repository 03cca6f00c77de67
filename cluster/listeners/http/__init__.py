"""The HTTP listener: health, metrics, and the calls of ottla.v1 without gRPC.

Start with `router.py`, which finds the handler of a request. `connection.py` speaks HTTP/1.1, and `connect.py` serves
the unary calls. `read_events.py` streams Read.
"""
