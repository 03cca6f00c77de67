"""The gRPC listener, which serves the API ottla.v1.

Start with `dispatcher.py`, which has the steps of a call, and `table.py`, which has a row for each method. `server.py`
opens a listener. `cluster/grpc_transport/` speaks the protocol, and `handlers/` answers the calls.
"""
