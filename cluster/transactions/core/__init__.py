"""The state of each transactional id in `__transaction_state`. Pure.

Start with `records`, which has the states and their transitions, and `requests`, which makes them. `coordinator` holds
the ids of one partition.
"""
