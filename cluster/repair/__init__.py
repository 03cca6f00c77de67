"""Finds damage in the replicas of a node, and repairs it with batches from the other replicas.

Start with `repairs`. `scrub` looks for damage, `replica_copies` requests batches, and `copy_rules` judges them.
"""
