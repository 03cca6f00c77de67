"""Checks of the internal state of simulated brokers. Start with `watch.py`, which decides when each runs."""
