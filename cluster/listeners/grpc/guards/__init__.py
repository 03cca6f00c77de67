"""Authorizes and throttles the calls of ottla.v1, over gRPC and HTTP. Start with `call_guard.py`."""
