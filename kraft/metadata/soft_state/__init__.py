"""State of the brokers that the active controller keeps in memory, and not in the log.

Heartbeats rebuild it after a failover. Start with `broker_leases.py`, which decides when a broker is fenced.
"""
