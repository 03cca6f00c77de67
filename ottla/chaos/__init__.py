"""Chaos testing: runs clients against a cluster under faults, and judges what they saw (docs/chaos/clusters.md).

Start with `run.py`. It runs the `clients/` and `faults/` of a `scenario.py` on one of the `targets/`, and records a
`history.py`. `checkers/` turns that history into a verdict, and `report/` presents it.
"""
