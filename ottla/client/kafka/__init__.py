"""A small client for the Kafka protocol, for tools and tests that must choose the broker of each request.

Start with `client.py`; `admin.py` extends it. `connection.py` frames requests, `login.py` adds TLS and SASL,
`errors.py` turns error codes into exceptions, and `listeners.py` finds the gRPC listener of a node.
"""
