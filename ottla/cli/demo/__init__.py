"""Demonstrates a failover: streams a file through the cluster while its leader is killed. Start with `run`."""
