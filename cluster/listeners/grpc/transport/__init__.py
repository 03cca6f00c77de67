"""The gRPC server, which knows nothing about the methods that it serves. Start with `burst_server.py`."""
