"""Runs a cluster of processes on this machine, for `ottla local`, the demo and tests.

Start with `cluster`. `layout` describes a cluster's files and ports, and `processes` starts and signals its nodes.
"""
