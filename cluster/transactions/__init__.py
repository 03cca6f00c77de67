"""Transactions (KIP-98, KIP-890): checks requests, passes them to the coordinators, and applies their decisions.

Start with `service`. `coordinators` runs the state machines of `core/`. `services/producer_transaction` guards a
transaction's first batch, and `markers` ends it.
"""
