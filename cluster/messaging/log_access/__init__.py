"""How a node reads any partition of the cluster, for Read, Consume, Pull and the conditional publish.

Start with `batch_read.py`, which asks `partition_leader_client.py` unless this node's replica is in sync.
"""
