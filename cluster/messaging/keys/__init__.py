"""Get: finds the latest record of a key, with an index that the partition's leader derives from its log.

Start with `get_leader.py`.
"""
