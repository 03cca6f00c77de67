"""Coordinates transactions: owns the state of each transactional id in `__transaction_state` (KIP-98, KIP-890).

Start with `records`, which has the states and their transitions, and `requests`, which makes them. `coordinator` holds
the ids of one partition, and `coordinators` runs it. Markers are sent by `cluster/services/transactions`.
"""
