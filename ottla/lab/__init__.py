"""Test tools for clusters: faults, conditions to wait for, and a simulator with virtual time, disks and network."""
