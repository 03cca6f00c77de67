"""Decides which requests a caller may send: the table of required rights, and the ACLs."""
