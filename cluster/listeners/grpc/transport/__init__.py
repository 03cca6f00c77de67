"""The gRPC server: it accepts calls, moves their messages and ends them. Start with `burst_server.py`."""
