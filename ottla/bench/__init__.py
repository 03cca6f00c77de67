"""Measures a cluster from the client's side: throughput, latency, failover."""
