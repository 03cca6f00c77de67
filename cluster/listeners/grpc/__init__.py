"""The gRPC listener, which serves the API ottla.v1.

Start with `server.py`. A call passes `logins`, `bounds` and `guards`, and then reaches its service: `log`, `admin`,
`groups` or `messaging`.
"""
