"""Tools that keep a node's single event loop responsive.

The modules are independent. Most callers need `yield_budget.py` or `slices.py`, which split long work, or `retry.py`.
"""
