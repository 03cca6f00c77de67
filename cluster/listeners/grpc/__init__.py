"""The gRPC listener, which serves the API ottla.v1.

Start with `dispatcher.py`, which has the steps of a call, and `table.py`, which has a row for each method. `server.py`
opens a listener. `cluster/grpc_server/` takes calls from gRPC, and `handlers/` answers them.
"""
