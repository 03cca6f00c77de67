"""Runs whole brokers in virtual time, on simulated disks and a simulated network. The same seed gives the same history.

Start with `cluster.py`. README.md has a map.
"""
