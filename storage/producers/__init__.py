"""The state of the producers that have written to a partition, which detects duplicates and tracks transactions.

Start with `producer_state.py`.
"""
