"""TLS on the listeners of a node and between nodes.

Start with `listener_tls.py`, which owns the certificates. `handshakes.py` accepts a connection, and `tls_transport.py`
then carries its data.
"""
