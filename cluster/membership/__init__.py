"""Membership of the metadata quorum: how a cluster is created, and how nodes join, return and are replaced."""
