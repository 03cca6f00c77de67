"""Decides which requests a caller may send.

Start with `requirements.py`, the table of required rights. `acl_rules.py` evaluates the ACLs.
"""
