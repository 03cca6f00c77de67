"""Failover as seen by a broker: its lease, its readiness, and the replica roles that new metadata assigns."""
