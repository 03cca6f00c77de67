"""Measures a cluster from the client's side, for `ottla bench`.

`throughput`, `latency` and `failover` are independent of each other; `figures` has what their results share.
"""
