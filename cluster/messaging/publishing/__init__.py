"""Publishing through any node: records reach the leader of their partition exactly once and in order.

`publish_service.py` accepts them, `rounds.py` sends and retries them, and `publish_leader.py` appends them.
"""
