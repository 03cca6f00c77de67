"""Keeps a group member alive while its program blocks the event loop, and a producer logged in for a failover."""
