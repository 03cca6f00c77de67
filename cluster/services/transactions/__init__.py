"""Serves transactions: checks requests, passes them to `cluster/transactions`, and applies its decisions to partitions.

Start with `service`. `../producer_transaction` guards a transaction's first batch, and `markers` ends it.
"""
