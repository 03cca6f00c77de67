"""The gRPC listener, which serves the API ottla.v1.

Start with `server.py`. `burst_server` takes a call from gRPC. It passes `logins`, `admission`, `bounds` and `guards`,
and then reaches its service: `log`, `admin`, `groups` or `messaging`.
"""
