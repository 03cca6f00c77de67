"""Membership of the metadata quorum: how a cluster is created, and how nodes join, return and are replaced.

Start with the decisions: `join_decision.py` for the joining node, `admission.py` for the leader. `cluster_joiner.py`
and `quorum_service.py` carry them out.
"""
