"""Limits, budgets and quotas: how much of a node's memory and time its clients may take.

`settings/memory_shares.py` divides the memory. Start with `shared_limit.py`, the rule by which principals share a part.
"""
