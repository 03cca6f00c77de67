"""The cluster that tests see: its addresses, topics and faults, and conditions to wait for.

Start with `cluster.py`. README.md has a map.
"""
