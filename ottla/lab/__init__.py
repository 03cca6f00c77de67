"""Test tools for clusters: faults, conditions to wait for, and a simulator with virtual time, disks and network.

Start with `cluster.py`, which users' tests see, or with `sim_cluster.py` for the simulator. README.md has a map.
"""
