"""Checks of the internal state of simulated brokers."""
