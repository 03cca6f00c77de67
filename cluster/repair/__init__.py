"""Finds damage in the replicas of a node, and repairs it with batches from the other replicas."""
