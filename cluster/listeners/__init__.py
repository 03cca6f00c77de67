"""The listeners for clients: `kafka`, `grpc` and `http`.

A listener owns connections, limits and logins, and translates its protocol for `cluster.services` and
`cluster.messaging`, which contain the logic. Start with `kafka/connection.py` or `grpc/dispatcher.py`.
"""
